//! The connection to the registry of `chronik.console.registry.url`, with the console's own login.
//!
//! Each API request that needs the registry reads the password file and the trust store again, so both
//! can be replaced without a restart.

use std::path::Path;
use std::time::Duration;

use chronik_io::fs::{Disk, OpenMode, RealDisk, read_up_to};
use chronik_io::task::{BoxFuture, blocking};
use chronik_registry_client::{HttpTransport, Login, Request, Response, Transport};
use chronik_settings::ExternalRegistry;
use tokio::sync::OnceCell;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
const PASSWORD_BYTES_MAX: usize = 64 << 10;

pub(super) struct External {
    settings: ExternalRegistry,
    transport: OnceCell<HttpTransport>,
}

impl External {
    pub(super) fn new(settings: ExternalRegistry) -> Self {
        Self {
            settings,
            transport: OnceCell::new(),
        }
    }
}

impl Transport for External {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, String>> {
        Box::pin(async move {
            let transport = self.transport.get_or_try_init(|| {
                let settings = self.settings.clone();
                blocking(move || prepare(settings))
            });
            transport.await?.send(request).await
        })
    }
}

/// Reads the password file and the trust store, and builds the transport. It blocks on file I/O.
fn prepare(settings: ExternalRegistry) -> Result<HttpTransport, String> {
    let password = settings.password_file.as_deref().map(read_password);
    let password = password
        .transpose()
        .map_err(|cause| format!("chronik.console.registry.password.file: {cause}"))?;
    let login = match settings.user.zip(password.or(settings.password)) {
        Some((user, password)) => Login::Basic { user, password },
        None => Login::None,
    };
    let is_https = settings.url.starts_with("https:");
    let tls = is_https.then(|| settings.tls.client_config()).transpose();
    let client = chronik_http::Client {
        proxies: chronik_http::Proxies::NONE,
        tls: tls
            .map_err(|cause| format!("chronik.console.registry.truststore.location: {cause}"))?,
        timeout: REQUEST_TIMEOUT,
    };
    HttpTransport::new(&settings.url, client, login)
        .map_err(|cause| format!("chronik.console.registry.url: {cause}"))
}

fn read_password(path: &Path) -> Result<String, String> {
    let file = RealDisk::new().open(path, OpenMode::Read);
    let bytes = file.and_then(|file| read_up_to(&*file, 0, PASSWORD_BYTES_MAX));
    let bytes = bytes.map_err(|error| error.to_string())?;
    match chronik_io::text::decode_secret(&bytes) {
        Ok(password) if password.is_empty() => Err("the file is empty".to_owned()),
        Ok(password) => Ok(password),
        Err(error) => Err(error.to_string()),
    }
}
