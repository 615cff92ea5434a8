//! The transport to a registry at one or several URLs.
//!
//! A request is sent first to the URL that most recently responded. If that fails, the other URLs are tried. Redirects
//! are not followed, so credentials are sent only to the configured URLs.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chronik_http::{Client, JsonRequest, Url};
use chronik_io::task::BoxFuture;
use tokio::time::timeout;

use crate::{Request, Response, Transport};

const RESPONSE_MIB_MAX: usize = 32;
/// A GET that takes longer than this is abandoned. The other URLs are tried next, and then the slow one again.
const DEFER_AFTER: Duration = Duration::from_secs(2);

/// A callback that returns the current bearer token. It is called before each request.
pub type RenewedToken = dyn Fn() -> BoxFuture<'static, Result<String, String>> + Send + Sync;

/// The `Authorization` header. A client certificate is part of the [`Client`].
#[derive(Clone, Default)]
pub enum Login {
    /// No header.
    #[default]
    None,
    /// A user name and a password.
    Basic {
        /// The user name.
        user: String,
        /// The password.
        password: String,
    },
    /// A token that stays the same.
    Bearer(String),
    /// A token that is obtained anew for each request, because it may change.
    Renewed(Arc<RenewedToken>),
}

/// An HTTP transport: a registry's URLs, with the login and the trust store.
pub struct HttpTransport {
    /// Valid URLs without a final slash; at least one.
    bases: Vec<String>,
    client: Client,
    login: Login,
    /// The index of the URL that the next request tries first.
    preferred: AtomicUsize,
}

impl HttpTransport {
    /// Creates a transport for the comma-separated `urls`. The client's timeout applies to each URL separately. The
    /// error for an invalid list never quotes a URL.
    pub fn new(urls: &str, client: Client, login: Login) -> Result<Self, String> {
        Ok(Self {
            bases: Self::parse_urls(urls)?,
            client,
            login,
            preferred: AtomicUsize::new(0),
        })
    }

    /// Splits and validates a comma-separated list of URLs.
    pub fn parse_urls(urls: &str) -> Result<Vec<String>, String> {
        let urls = urls.split(',').map(|url| url.trim().trim_end_matches('/'));
        let bases: Vec<_> = urls.filter(|url| !url.is_empty()).collect();
        let is_valid = |url: &&str| Url::parse(url).is_some() && !url.contains(['?', '#']);
        if bases.iter().any(|url| url.contains('@')) {
            return Err("a registry's URL cannot contain a user name or password; give the login separately".to_owned());
        }
        if bases.is_empty() || !bases.iter().all(is_valid) {
            return Err(
                "expected a registry's URL such as http://localhost:8081, or several with commas \
                        between them"
                    .to_owned(),
            );
        }
        Ok(bases.into_iter().map(str::to_owned).collect())
    }

    async fn authorization(&self) -> Result<Option<String>, String> {
        Ok(Some(match &self.login {
            Login::None => return Ok(None),
            Login::Basic { user, password } => {
                format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
            }
            Login::Bearer(token) => format!("Bearer {token}"),
            Login::Renewed(token) => format!("Bearer {}", token().await?),
        }))
    }

    async fn send_to(
        &self,
        base: &str,
        request: &Request,
        authorization: Option<&str>,
    ) -> Result<Response, String> {
        let url = Url::parse(&format!("{base}{}", request.path));
        let url = url.ok_or("the request's path is too long")?;
        let request = JsonRequest {
            method: request.method,
            authorization,
            body: request.body.clone(),
            response_mib_max: RESPONSE_MIB_MAX,
        };
        match self.client.send_json(&url, request).await {
            Ok(response) => Ok(Response {
                status: response.status,
                body: response.body,
            }),
            Err(error) => {
                let scheme = if url.is_https() { "https" } else { "http" };
                Err(format!("{scheme}://{}: {error}", url.address()))
            }
        }
    }
}

impl Transport for HttpTransport {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, String>> {
        Box::pin(async move {
            let authorization = self.authorization().await?;
            let first = self.preferred.load(Ordering::Relaxed);
            let count = self.bases.len();
            let mut unavailable = None;
            let mut causes = Vec::new();
            let may_defer = request.method == "GET" && count > 1;
            let indexes = (first..first + count).map(|index| (index % count, may_defer));
            let mut attempts = VecDeque::from_iter(indexes);
            while let Some((index, may_defer)) = attempts.pop_front() {
                // Advance `preferred` before sending, so that if the caller cancels this request while it hangs, the
                // next request starts with a different URL.
                self.preferred.store((index + 1) % count, Ordering::Relaxed);
                let sending = self.send_to(&self.bases[index], &request, authorization.as_deref());
                let sent = if may_defer {
                    timeout(DEFER_AFTER, sending).await.ok()
                } else {
                    Some(sending.await)
                };
                match sent {
                    None => attempts.push_back((index, false)),
                    Some(Ok(response)) if response.status >= 500 => unavailable = Some(response),
                    Some(Ok(response)) => {
                        self.preferred.store(index, Ordering::Relaxed);
                        return Ok(response);
                    }
                    Some(Err(cause)) => causes.push(cause),
                }
            }
            unavailable.ok_or_else(|| causes.join("; "))
        })
    }
}
