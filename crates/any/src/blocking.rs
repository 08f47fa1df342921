//! Derives the blocking methods from the asynchronous ones, so that both have one implementation and one text.

/// Keeps an `impl` of asynchronous methods, and repeats it for the blocking type in the attribute. That type needs
/// a method `inner`, which returns the asynchronous one. `dropped` documents the effect of a dropped future.
macro_rules! with_blocking {
    (
        #[blocking($blocking:ty, dropped = $dropped:tt)]
        impl<$($parameter:ident: $bound:path),*> $type:ty {$(
            $(#[$attribute:meta])*
            pub async fn $name:ident$(<$($lifetime:lifetime)? $($generic:ident: $generic_bound:path)?>)?(
                &$($receiver:ident)+ $(, $input:ident: $input_type:ty)* $(,)?
            ) -> $output:ty $body:block
        )*}
    ) => {
        impl<$($parameter: $bound),*> $type {$(
            $(#[$attribute])*
            #[doc = ""]
            #[doc = with_blocking!(@dropped $dropped)]
            pub async fn $name$(<$($lifetime)? $($generic: $generic_bound)?>)?(
                &$($receiver)+ $(, $input: $input_type)*
            ) -> $output $body
        )*}

        impl<$($parameter: $bound),*> $blocking {$(
            $(#[$attribute])*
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
