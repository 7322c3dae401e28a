//! The ways in which a process changes files: by std, libc, rustix, raw system calls and mappings.

use std::ffi::CString;
use std::fs::{self, File, Permissions};
use std::io::{self, IoSlice, Write as _};
use std::os::fd::{AsRawFd as _, FromRawFd as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use libc::{AT_FDCWD, c_int};
use rustix::fs::{AtFlags, CWD, FallocateFlags, Mode, RenameFlags};

pub(crate) const BY_PATH: u64 = 19;
pub(crate) const BY_HANDLE: u64 = 16;

/// A call with its arguments, of which it uses some.
#[derive(Debug)]
pub(crate) struct Call {
    /// Below [`BY_PATH`], or from there on below [`BY_HANDLE`] more.
    pub(crate) kind: u64,
    pub(crate) names: [&'static str; 2],
    pub(crate) is_relative: bool,
    pub(crate) handles: [usize; 2],
    pub(crate) flags: c_int,
    pub(crate) offset: u64,
    pub(crate) data: (u8, usize),
}

pub(crate) struct Process {
    root: PathBuf,
    handles: [Option<File>; 3],
}

impl Process {
    pub(crate) fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), handles: Default::default() }
    }

    /// Returns the call's count, or its error number.
    pub(crate) fn make(&mut self, call: &Call) -> Result<u64, Option<i32>> {
        let result = match call.kind.checked_sub(BY_PATH) {
            None => self.by_path(call).map(|()| 0),
            Some(kind) => self.by_handle(kind, call),
        };
        result.map_err(|error| error.raw_os_error())
    }

    fn by_path(&mut self, call: &Call) -> io::Result<()> {
        let root = if call.is_relative { relative(&self.root) } else { self.root.clone() };
        let [path, other] = call.names.map(|name| root.join(name));
        let texts = [&path, &other].map(|path| text(path));
        let [first, second] = texts.each_ref().map(|text| text.as_ptr());
        let data = vec![call.data.0; call.data.1];
        let flags = call.flags | libc::O_CLOEXEC;
        let rename = |flags| rustix::fs::renameat_with(CWD, &path, CWD, &other, flags);
        // SAFETY: the pointers are C strings, and each new descriptor gets one owner.
        unsafe {
            let mut keep = |fd| {
                self.handles[call.handles[0]] = Some(File::from_raw_fd(check(fd)? as c_int));
                Ok(())
            };
            match call.kind {
                0 | 1 => keep(libc::open(first, flags, 0o644).into()),
                2 => keep(libc::syscall(libc::SYS_openat, AT_FDCWD, first, flags, 0o644) as i64),
                3 => fs::write(path, data),
                4 => fs::copy(path, other).map(drop),
                5 => fs::rename(path, other),
                6 => Ok(rename(RenameFlags::EXCHANGE)?),
                7 => Ok(rename(RenameFlags::NOREPLACE)?),
                8 => {
                    let flags = libc::RENAME_EXCHANGE * u32::from(call.data.0 % 2);
                    let code = libc::syscall(
                        libc::SYS_renameat2,
                        AT_FDCWD,
                        first,
                        AT_FDCWD,
                        second,
                        flags,
                    );
                    check(code as i64).map(drop)
                }
                9 => fs::hard_link(path, other),
                10 => symlink(call.names[1], path),
                11 => fs::create_dir(path),
                12 => Ok(rustix::fs::mkdirat(File::open(root)?, call.names[0], Mode::RWXU)?),
                13 => fs::remove_file(path),
                14 => fs::remove_dir(path),
                15 => check(libc::remove(first).into()).map(drop),
                16 => Ok(rustix::fs::unlinkat(File::open(root)?, call.names[0], AtFlags::empty())?),
                17 => check(libc::truncate(first, call.offset as _).into()).map(drop),
                _ => fs::set_permissions(
                    path,
                    Permissions::from_mode(0o700 + u32::from(call.data.0 % 64)),
                ),
            }
        }
    }

    fn by_handle(&mut self, kind: u64, call: &Call) -> io::Result<u64> {
        let [Some(mut file), other] = call.handles.map(|at| self.handles[at].as_ref()) else {
            return Ok(0);
        };
        let mut other = other.unwrap_or(file);
        let data = vec![call.data.0; call.data.1];
        let fd = file.as_raw_fd();
        let count = |count: usize| count as u64;
        let done = |()| 0;
        // SAFETY: the descriptors stay open, and the buffer outlives each call.
        unsafe {
            match kind {
                0 => file.write(&data).map(count),
                1 => file.write_at(&data, call.offset).map(count),
                2 => file.write_vectored(&[IoSlice::new(&data), IoSlice::new(b"end")]).map(count),
                3 => Ok(count(rustix::io::pwrite(file, &data, call.offset)?)),
                4 => check(libc::syscall(libc::SYS_write, fd, data.as_ptr(), data.len()) as i64),
                5 => file.set_len(call.offset).map(done),
                6 => Ok(done(rustix::fs::fallocate(
                    file,
                    FallocateFlags::empty(),
                    call.offset,
                    5_000,
                )?)),
                7 => {
                    let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
                    Ok(done(rustix::fs::fallocate(file, punch, call.offset, 5_000)?))
                }
                8 => io::copy(&mut io::Read::take(&mut other, 9_000), &mut file),
                9 => file.sync_all().map(done),
                10 => file.sync_data().map(done),
                11 => Ok(done(rustix::fs::syncfs(file)?)),
                12 => check(libc::dup3(other.as_raw_fd(), fd, libc::O_CLOEXEC).min(0).into()),
                _ => {
                    let flags = [libc::MS_SYNC, libc::MS_ASYNC, libc::MS_SYNC | libc::MS_ASYNC];
                    let flags = flags[usize::from(call.data.0 % 3)];
                    write_mapped(file, call.data.0, (kind == 13).into(), flags)
                }
            }
        }
    }
}

/// Writes a file's first byte through a mapping, and calls `msync` at this offset.
pub(crate) fn write_mapped(file: &File, byte: u8, offset: usize, flags: c_int) -> io::Result<u64> {
    if file.metadata()?.len() == 0 {
        return Ok(0);
    }
    let access = libc::PROT_READ | libc::PROT_WRITE;
    // SAFETY: the file has that byte, and nothing else uses the mapping.
    unsafe {
        let start =
            libc::mmap(std::ptr::null_mut(), 1, access, libc::MAP_SHARED, file.as_raw_fd(), 0);
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        *start.cast() = byte;
        let result = check(libc::msync(start.add(offset), 1, flags).into());
        libc::munmap(start, 1);
        result
    }
}

/// The same path from the working directory, which other tests share.
pub(crate) fn relative(path: &Path) -> PathBuf {
    let up = PathBuf::from_iter(std::env::current_dir().unwrap().iter().map(|_| ".."));
    up.join(path.strip_prefix("/").unwrap())
}

pub(crate) fn text(path: &Path) -> CString {
    CString::new(path.as_os_str().as_bytes()).unwrap()
}

fn check(code: i64) -> io::Result<u64> {
    code.try_into().map_err(|_| io::Error::last_os_error())
}
