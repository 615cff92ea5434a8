//! Reads the text files that a command is given, with the decoders of `chronik_io::text`.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use chronik_io::text::NotText;

/// The size limit of a file. It is far more than a configuration or a benchmark result needs, and it stops the read of
/// a path like `/dev/zero`.
const FILE_MIB_MAX: u64 = 64;

type Decoder = fn(&[u8]) -> Result<String, NotText>;

/// Reads the text of a file or a pipe. The error names the path and never quotes the content.
pub(crate) fn read(path: impl AsRef<Path>, decode: Decoder) -> Result<String, String> {
    let path = path.as_ref();
    read_unnamed(path, decode).map_err(|why| format!("cannot read {}: {why}", path.display()))
}

/// Like [`read`], but the error omits the path, because the path may be a secret that was given by mistake.
pub(crate) fn read_unnamed(path: &Path, decode: Decoder) -> Result<String, String> {
    read_all(File::open(path).map_err(|error| error.to_string())?, decode)
}

/// Like [`read`], but for standard input, which may be a socket that has no path.
pub(crate) fn read_standard_input(decode: Decoder) -> Result<String, String> {
    read_all(std::io::stdin(), decode).map_err(|why| format!("cannot read standard input: {why}"))
}

fn read_all(source: impl Read, decode: Decoder) -> Result<String, String> {
    let mut bytes = Vec::new();
    let bytes_max = FILE_MIB_MAX << 20;
    match source.take(bytes_max + 1).read_to_end(&mut bytes) {
        Ok(size) if size as u64 > bytes_max => Err(format!("it is larger than {FILE_MIB_MAX} MiB")),
        Ok(_) => decode(&bytes).map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    }
}
