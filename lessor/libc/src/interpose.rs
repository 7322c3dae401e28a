//! Defines functions under libc's names, to which the linker then binds every call in the program.

use std::sync::atomic::{AtomicPtr, Ordering};

use libc::{c_int, c_void};

/// An error number of the system.
pub type Errno = c_int;

/// Whether this program has the overrides.
///
/// They find libc's own functions by `dlsym`, which a static program and Miri lack. They also
/// define variadic functions with fixed arguments, which only some architectures pass alike.
/// `overrides!` repeats the condition, because an attribute cannot read a constant.
pub const HAS_OVERRIDES: bool = cfg!(all(
    not(any(miri, target_feature = "crt-static")),
    any(
        target_arch = "x86_64",
        target_arch = "x86",
        target_arch = "aarch64",
        target_arch = "arm",
        target_arch = "riscv64"
    )
));

/// Defines a function of libc. In its body, the name after `as` calls libc's own.
macro_rules! overrides {
    ($(fn $name:ident as $real:ident($($argument:ident: $type:ty),*) -> $result:ty $body:block)*) => {$(
        #[cfg_attr(
            all(
                not(any(miri, target_feature = "crt-static")),
                any(target_arch = "x86_64", target_arch = "x86", target_arch = "aarch64", target_arch = "arm", target_arch = "riscv64")
            ),
            unsafe(no_mangle)
        )]
        #[allow(dead_code, reason = "without its symbol, nothing calls the function")]
        unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            static REAL: std::sync::atomic::AtomicPtr<libc::c_void> = std::sync::atomic::AtomicPtr::new(std::ptr::null_mut());
            let address = crate::interpose::next(&REAL, concat!(stringify!($name), "\0"));
            // SAFETY: libc's function of this name has this signature.
            let $real = unsafe { std::mem::transmute::<*mut libc::c_void, unsafe extern "C" fn($($type),*) -> $result>(address) };
            // SAFETY: see the header of the module that uses this macro.
            unsafe { $body }
        }
    )*};
}

pub(crate) use overrides;

/// Returns the address of libc's own function. The cache is not a `OnceLock`, which could wait on a futex and so
/// re-enter the `syscall` override.
pub(crate) fn next(cache: &AtomicPtr<c_void>, name: &str) -> *mut c_void {
    if cache.load(Ordering::Relaxed).is_null() {
        // SAFETY: the name ends in a zero.
        cache.store(
            unsafe { libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast()) },
            Ordering::Relaxed,
        );
    }
    let address = cache.load(Ordering::Relaxed);
    assert!(
        !address.is_null(),
        "a test with simulated faults needs a dynamically linked libc, with {name}"
    );
    address
}

pub(crate) fn errno() -> Errno {
    std::io::Error::last_os_error().raw_os_error().unwrap_or_default()
}

/// Returns a result as libc does: -1 with `errno` set, if it is an error.
pub(crate) fn result<T: From<i8>>(result: Result<T, Errno>) -> T {
    result.unwrap_or_else(|error| {
        // SAFETY: the location is this thread's.
        unsafe { *libc::__errno_location() = error };
        T::from(-1)
    })
}
