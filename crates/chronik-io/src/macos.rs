//! The macOS system calls for the information that Linux provides in `/proc` (sysctl(3), libproc.h, statfs(2)).

#![allow(unsafe_code)]

use std::ffi::CStr;
use std::time::Duration;

use crate::ProcessUsage;

/// Reads an integer kernel parameter. Both supported architectures are little-endian, so a 32-bit value fills the lower
/// half of the result.
pub(crate) fn sysctl(name: &CStr) -> Option<u64> {
    let mut value = 0_u64;
    let mut len = size_of::<u64>();
    // SAFETY: the name ends with a zero, `value` has `len` bytes, and no new value is passed.
    let result = unsafe {
        libc::sysctlbyname(
            name.as_ptr(),
            (&raw mut value).cast(),
            &raw mut len,
            std::ptr::null_mut(),
            0,
        )
    };
    (result == 0).then_some(value)
}

pub(crate) fn process_usage() -> Option<ProcessUsage> {
    // SAFETY: both structs consist of integers.
    let (mut info, mut cpu): (libc::proc_taskallinfo, libc::timespec) =
        unsafe { std::mem::zeroed() };
    let pid = std::process::id().cast_signed();
    let len = i32::try_from(size_of_val(&info)).ok()?;
    // SAFETY: `info` has `len` bytes.
    let filled = unsafe {
        libc::proc_pidinfo(
            pid,
            libc::PROC_PIDTASKALLINFO,
            0,
            (&raw mut info).cast(),
            len,
        )
    };
    // SAFETY: the call fills one `timespec`.
    let has_cpu = unsafe { libc::clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &raw mut cpu) } == 0;
    (filled == len).then(|| ProcessUsage {
        cpu: has_cpu.then(|| {
            Duration::from_secs(cpu.tv_sec.cast_unsigned())
                + Duration::from_nanos(cpu.tv_nsec.cast_unsigned())
        }),
        started: Some(Duration::from_secs(info.pbsd.pbi_start_tvsec)),
        resident_bytes: Some(info.ptinfo.pti_resident_size),
        virtual_bytes: Some(info.ptinfo.pti_virtual_size),
        threads: u64::try_from(info.ptinfo.pti_threadnum).ok(),
        open_files: std::fs::read_dir("/dev/fd")
            .ok()
            .map(|all| all.count().saturating_sub(1) as u64),
    })
}

/// The type of a filesystem, under its Linux name if it has one.
pub(crate) fn filesystem(stat: &rustix::fs::StatFs) -> Option<&'static str> {
    let name = stat.f_fstypename.map(i8::cast_unsigned);
    Some(match CStr::from_bytes_until_nul(&name).ok()?.to_bytes() {
        b"apfs" => "apfs",
        b"hfs" => "hfs",
        b"nfs" => "nfs",
        b"smbfs" => "smb",
        b"tmpfs" => "tmpfs",
        b"macfuse" | b"osxfuse" => "fuse",
        _ => return None,
    })
}
