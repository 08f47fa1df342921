//! Derives the blocking methods from the asynchronous ones, so that both have one implementation and one text.

/// Keeps an `impl` of asynchronous methods, and repeats it for the blocking type in the attribute. That type needs
/// a method `inner`, which returns the asynchronous one. `dropped` documents the effect of a dropped future.
///
/// Both methods get the same description, but each gets only its own example. An example is the comment after
/// `#[blocking_example]` or `#[async_example]`, without fences. It can use an empty `store`, and a `directory` for
/// further files. The only other attribute that a method may have is `#[inline]`.
macro_rules! with_blocking {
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
        )*}
    ) => {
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
                pentad_keyspace::wait(with_blocking!(@self $($receiver)+).inner().$name($($input),*))
            }
        )*}
    };
    (#$attribute:tt impl $type:ty { $($methods:tt)* }) => {
        with_blocking!(#$attribute impl<> $type { $($methods)* });
    };
    (@self mut $receiver:ident) => { $receiver };
    (@self $receiver:ident) => { $receiver };
    (@dropped "no effect") => { " Dropping the future has no effect." };
    (@dropped "may apply") => { " If you drop the future, the call may still take effect, but never in part." };
}

pub(crate) use with_blocking;

/// Runs work that waits for a disk or the network on a thread of its own. A dropped future does not stop it.
pub(crate) async fn unblock<T: Send + 'static>(
    work: impl FnOnce() -> crate::Result<T> + Send + 'static,
) -> crate::Result<T> {
    pentad_keyspace::on_thread("pentad-blocking", |_| work())?.await?
}
