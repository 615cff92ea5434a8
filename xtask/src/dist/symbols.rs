//! Splits a binary into a stripped one and a file with its symbols.
//!
//! The stripped binary names the symbol file in its `.gnu_debuglink` section, through which Rust's backtraces, gdb and
//! perf find it.

use super::{failed, output};
use crate::process::command;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

pub(super) fn split(binary: &Path, stripped: &Path, symbols: &Path) -> Result<(), String> {
    let sections = output(command("readelf").arg("--sections").arg(binary))?;
    if !sections.contains(".symtab") {
        return Err(format!(
            "{} is already stripped: package the binary that cargo has built",
            binary.display()
        ));
    }
    let mut keep = command("objcopy");
    output(keep.arg("--only-keep-debug").args([binary, symbols]))?;
    std::fs::set_permissions(symbols, PermissionsExt::from_mode(0o644))
        .map_err(failed("write", symbols))?;
    let mut strip = command("objcopy");
    strip.args(["--strip-all", "--add-gnu-debuglink"]);
    output(strip.args([symbols, binary, stripped])).map(drop)
}
