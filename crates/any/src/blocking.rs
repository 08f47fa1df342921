//! Bridges blocking and asynchronous code, in both directions.
//!
//! - `with_blocking!` derives blocking methods from asynchronous ones, so that both have one implementation
//!   and one description.
//! - `unblock` runs blocking work for an asynchronous caller.

/// Emits an `impl` of asynchronous methods, and a second `impl` with the same methods for a blocking type:
///
/// ```text
/// with_blocking!(
///     #[blocking(Store, dropped = "no effect")]
///     impl AsyncStore {
///         pub async fn len(&self) -> Result<u64> { ... }
///     }
/// );
/// ```
///
/// This emits `AsyncStore::len` as written, and also:
///
/// ```text
/// impl Store {
///     pub fn len(&self) -> Result<u64> { pentad_keyspace::wait(self.inner().len()) }
/// }
/// ```
///
/// So the blocking type needs a method `inner`, which returns the asynchronous type. `dropped` is
/// `"no effect"` or `"may apply"`, and chooses the sentence that documents a dropped future.
///
/// Both methods get the same description, but each gets only its own example. An example is the comment after
/// `#[blocking_example]` or `#[async_example]`, without fences. It can use an empty `store`, and a
/// `directory` for further files. The only other attribute that a method may have is `#[inline]`.
///
/// After its body, a method may have `blocking { ... }`, which is then the body of its blocking form.
macro_rules! with_blocking {
    // The main rule. `$receiver` matches the words after the `&`: `self`, or `mut self`.
    (
        #[blocking($blocking:ty, dropped = $dropped:tt)]
        impl<$($parameter:ident: $bound:path),*> $type:ty {$(
            $(#[doc = $description:literal])*
            $(
                #[blocking_example] $(#[doc = $blocking_line:literal])+
                #[async_example] $(#[doc = $async_line:literal])+
            )*
            $(#[inline $($inlining:tt)?])?
            pub async fn $name:ident$(<$($lifetime:lifetime)? $($generic:ident: $generic_bound:path)?>)?(
                &$($receiver:ident)+ $(, $input:ident: $input_type:ty)* $(,)?
            ) -> $output:ty $body:block
            $(blocking $blocking_body:block)?
        )*}
    ) => {
        // The asynchronous methods, with their bodies. Hidden lines set up each example.
        impl<$($parameter: $bound),*> $type {$(
            $(#[doc = $description])*
            $(
                #[doc = ""]
                #[doc = " # Example"]
                #[doc = ""]
                #[doc = " ```"]
                #[doc = r#" # #[tokio::main(flavor = "current_thread")]"#]
                #[doc = " # async fn main() -> Result<(), Box<dyn std::error::Error>> {"]
                #[doc = " # let directory = tempfile::tempdir()?;"]
                #[doc = r#" # let store = pentad_any::AsyncStore::open(directory.path().join("store")).await?;"#]
                $(#[doc = $async_line])+
                #[doc = " # Ok(())"]
                #[doc = " # }"]
                #[doc = " ```"]
            )*
            #[doc = ""]
            #[doc = " # Cancellation"]
            #[doc = ""]
            #[doc = with_blocking!(@dropped $dropped)]
            $(#[inline $($inlining)?])?
            pub async fn $name$(<$($lifetime)? $($generic: $generic_bound)?>)?(
                &$($receiver)+ $(, $input: $input_type)*
            ) -> $output $body
        )*}

        // The blocking methods, each of which waits for its asynchronous form.
        impl<$($parameter: $bound),*> $blocking {$(
            $(#[doc = $description])*
            $(
                #[doc = ""]
                #[doc = " # Example"]
                #[doc = ""]
                #[doc = " ```"]
                #[doc = " # let directory = tempfile::tempdir()?;"]
                #[doc = r#" # let store = pentad_any::Store::open(directory.path().join("store"))?;"#]
                $(#[doc = $blocking_line])+
                #[doc = " # Ok::<(), Box<dyn std::error::Error>>(())"]
                #[doc = " ```"]
            )*
            $(#[inline $($inlining)?])?
            pub fn $name$(<$($lifetime)? $($generic: $generic_bound)?>)?(
                &$($receiver)+ $(, $input: $input_type)*
            ) -> $output {
                with_blocking!(@first $($blocking_body)? {
                    pentad_keyspace::wait(with_blocking!(@self $($receiver)+).inner().$name($($input),*))
                })
            }
        )*}
    };
    // An `impl` without generic parameters gets an empty list, so that it matches the main rule.
    (#$attribute:tt impl $type:ty { $($methods:tt)* }) => {
        with_blocking!(#$attribute impl<> $type { $($methods)* });
    };
    // Picks the first of one or two bodies.
    (@first $body:block $($_other:block)?) => { $body };
    // Picks `self` out of the receiver. Macro hygiene requires the caller's own `self` token.
    (@self mut $receiver:ident) => { $receiver };
    (@self $receiver:ident) => { $receiver };
    // The text of the section "Cancellation".
    (@dropped "no effect") => { " Dropping the future has no effect." };
    (@dropped "may apply") => { " If you drop the future, the call may still take effect, but never in part." };
}

pub(crate) use with_blocking;

/// Runs work that waits for a disk or the network on a thread of its own. A dropped future does not stop it.
pub(crate) async fn unblock<T: Send + 'static>(
    work: impl FnOnce() -> crate::Result<T> + Send + 'static,
) -> crate::Result<T> {
    // The first `?` is for the start of the thread, and the second for the wait. The result of `work`
    // remains.
    pentad_keyspace::on_thread("pentad-blocking", |_| work())?.await?
}
