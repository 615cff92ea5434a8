//! Reads a small document from a file, or with an HTTP GET that follows redirects.
//!
//! Errors never include the URL, because its query may contain a secret.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chronik_http::{Client, Proxies, Url};
use chronik_io::fs::{Disk, OpenMode, read_up_to};
use chronik_io::task;
use chronik_tls::TlsSettings;

const FILE_BYTES_MAX: usize = 1 << 20;
const READ_MAX: Duration = Duration::from_secs(5);

/// Where a document is.
pub enum Location {
    File(PathBuf),
    Http {
        url: Url,
        tls: Box<TlsSettings>,
        proxies: Proxies,
    },
}

impl Location {
    /// Parses the URL and checks the trust store, which blocks on the file system.
    pub fn new(url: &str, tls: &TlsSettings, proxies: &Proxies) -> Result<Self, String> {
        if let Some(path) = url.strip_prefix("file:") {
            return Ok(Self::File(path.strip_prefix("//").unwrap_or(path).into()));
        }
        let invalid = "the URL must begin with https://, http:// or file:, and name no user";
        let url = Url::parse(url).ok_or(invalid)?;
        if url.is_https() {
            tls.web_client_config().map_err(|error| error.to_string())?;
        }
        Ok(Self::Http {
            url,
            tls: Box::new(tls.clone()),
            proxies: proxies.clone(),
        })
    }

    pub async fn read(&self, disk: &Arc<dyn Disk>) -> Result<Vec<u8>, String> {
        match self {
            Self::File(path) => {
                let disk = Arc::clone(disk);
                let path = path.clone();
                let read = task::blocking(move || read_file(&*disk, &path));
                let read = tokio::time::timeout(READ_MAX, read).await;
                read.map_err(|_| "reading the file timed out")?
            }
            Self::Http { url, tls, proxies } => match client(url.is_https(), tls, proxies)
                .await?
                .get_following_redirects(url)
                .await
            {
                Ok(response) if response.status == 200 => Ok(response.body),
                Ok(response) => Err(format!(
                    "{}: HTTP status {}",
                    url.address(),
                    response.status
                )),
                Err(error) => Err(format!("{}: {error}", url.address())),
            },
        }
    }
}

/// Builds the HTTP client for an identity provider. The trust store is read each time, so that replacing it needs no
/// restart.
pub async fn client(
    is_https: bool,
    tls: &TlsSettings,
    proxies: &Proxies,
) -> Result<Client, String> {
    let tls = tls.clone();
    let read =
        tokio::time::timeout(READ_MAX, task::blocking(move || tls.web_client_config())).await;
    let tls = match read.map_err(|_| "reading the trust store timed out")? {
        Err(error) if is_https => return Err(error.to_string()),
        // An error is ignored for an `http` URL, which needs the trust store only if it redirects to `https`.
        config => config.ok(),
    };
    Ok(Client {
        tls,
        timeout: READ_MAX,
        proxies: proxies.clone(),
    })
}

pub fn read_file(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>, String> {
    let read = disk.open(path, OpenMode::Read);
    let read = read.and_then(|file| read_up_to(&*file, 0, FILE_BYTES_MAX + 1));
    match read.map_err(|error| error.to_string())? {
        bytes if bytes.len() > FILE_BYTES_MAX => Err("the file is larger than 1 MiB".to_owned()),
        bytes => Ok(bytes.to_vec()),
    }
}
