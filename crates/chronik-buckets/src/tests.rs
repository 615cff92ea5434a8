//! Tests requests and errors against a scripted server on loopback. The client test `backup.restores` uses real stores.

mod access;

use chronik_io::net;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::*;

/// A server that responds to each request as its script says, and records the request heads.
struct Server {
    url: String,
    heads: Arc<Mutex<Vec<String>>>,
}

type Script = fn(&str) -> (u16, String);

impl Server {
    async fn start(script: Script) -> Self {
        let listener = net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let heads = Arc::<Mutex<Vec<String>>>::default();
        let kept = Arc::clone(&heads);
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(serve(socket, script, Arc::clone(&kept)));
            }
        });
        Self { url, heads }
    }

    fn store(&self, url: &str, variables: &[(&str, &str)]) -> Arc<dyn ObjectStore> {
        self.store_with(url, variables, false)
    }

    /// Opens a store in which every configurable endpoint of `object_store` points to this server.
    fn store_with(
        &self,
        url: &str,
        variables: &[(&str, &str)],
        allows: bool,
    ) -> Arc<dyn ObjectStore> {
        let mut access = Access {
            allows_instance_credentials: allows,
            ..Access::default()
        };
        let addresses = [
            "AWS_ENDPOINT_URL",
            "AWS_METADATA_ENDPOINT",
            "GOOGLE_BASE_URL",
            "AZURE_STORAGE_SERVICE_ENDPOINT",
            "AZURE_MSI_ENDPOINT",
        ];
        for (name, value) in addresses
            .map(|name| (name, &*self.url))
            .iter()
            .chain(variables)
        {
            access
                .variables
                .insert((*name).to_owned(), (*value).to_owned());
        }
        open(&url.parse().unwrap(), access).objects
    }

    fn last(&self) -> String {
        self.heads.lock().last().unwrap().clone()
    }
}

async fn serve(
    mut socket: impl AsyncRead + AsyncWrite + Unpin,
    script: Script,
    heads: Arc<Mutex<Vec<String>>>,
) -> io::Result<()> {
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(socket.read_u8().await?.into());
        }
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "));
        socket
            .read_exact(&mut vec![
                0;
                length.map_or(0, |digits| digits.parse().unwrap())
            ])
            .await?;
        let (status, body) = script(&head);
        heads.lock().push(head);
        let fields = format!("etag: \"1\"\r\ncontent-length: {}", body.len());
        let response = format!("HTTP/1.1 {status} X\r\n{fields}\r\n\r\n{body}");
        socket.write_all(response.as_bytes()).await?;
    }
}

const KEYS: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "the-key-id"),
    ("AWS_SECRET_ACCESS_KEY", "hunter2-secret\n"),
];

fn refusal(code: &str, rest: &str) -> String {
    format!(
        "<Error><Code>{code}</Code><Message>It failed.</Message><Request>{rest}</Request></Error>"
    )
}

#[tokio::test]
async fn a_listing_follows_every_page_below_the_prefix() {
    let server = Server::start(|head| {
        let page = if head.contains("continuation-token=next") {
            "<Contents><Key>p/a/2</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
        } else {
            "<CommonPrefixes><Prefix>p/a/1/</Prefix></CommonPrefixes>\
             <NextContinuationToken>next</NextContinuationToken>"
        };
        (200, format!("<ListBucketResult>{page}</ListBucketResult>"))
    });
    let server = server.await;
    let names = server.store("s3://logs/p", &KEYS).list("a").await.unwrap();
    assert_eq!(names, ["2", "1"]);
    assert!(server.last().starts_with("GET /logs?") && server.last().contains("prefix=p%2Fa%2F"));
}

#[tokio::test]
async fn a_missing_object_differs_from_a_missing_bucket_and_server_errors_are_retried() {
    let server = Server::start(|head| match head.split(' ').nth(1).unwrap() {
        "/logs/missing" => (404, refusal("NoSuchKey", "")),
        "/logs/ingress" => (404, "404 page not found".to_owned()),
        "/logs/short" => (416, refusal("InvalidRange", "")),
        "/logs/busy" => (503, refusal("SlowDown", "")),
        _ => (404, refusal("NoSuchBucket", "")),
    });
    let server = server.await;
    let store = server.store("s3://logs", &KEYS);
    let missing = store.get("missing", 0..1).await.unwrap_err();
    assert_eq!(missing.kind(), io::ErrorKind::NotFound);
    store.delete("missing").await.unwrap();
    assert_eq!(
        store.get("ingress", 0..1).await.unwrap_err().kind(),
        io::ErrorKind::Other
    );
    assert!(store.get("short", 5..9).await.unwrap().is_empty());
    let other = server
        .store("s3://other", &KEYS)
        .get("a", 0..1)
        .await
        .unwrap_err();
    assert!(
        other.kind() != io::ErrorKind::NotFound && other.to_string().ends_with("create the bucket")
    );
    server.heads.lock().clear();
    let busy = store
        .put("busy", vec!["a".into(), "b".into()])
        .await
        .unwrap_err();
    assert_eq!(
        busy.to_string(),
        "503 Service Unavailable: SlowDown: It failed"
    );
    assert_eq!(server.heads.lock().len(), 4);
}

#[tokio::test]
async fn no_error_repeats_a_secret_of_the_request() {
    let server = Server::start(|head| (403, refusal("SignatureDoesNotMatch", head))).await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("credentials");
    let profile =
        "[default]\naws_access_key_id=a\naws_secret_access_key=b\naws_session_token=hunter2";
    std::fs::write(&file, profile).unwrap();
    let sas = "AccountName=a;SharedAccessSignature=sv=1&sig=hunter2";
    for (url, variable) in [
        (
            "s3://logs",
            ("AWS_SHARED_CREDENTIALS_FILE", file.to_str().unwrap()),
        ),
        ("gs://logs", ("GOOGLE_BEARER_TOKEN", "hunter2")),
        ("az://logs", ("AZURE_STORAGE_CONNECTION_STRING", sas)),
    ] {
        let store = server.store(url, &[variable]);
        let errors = [
            store.put("a", vec!["a".into()]).await.unwrap_err(),
            store.get("a", 0..1).await.unwrap_err(),
            store.list("a").await.unwrap_err(),
            store.delete("a").await.unwrap_err(),
        ];
        assert!(server.last().contains("hunter2"), "{url}");
        for error in errors.map(|error| error.to_string()) {
            assert!(
                error.starts_with("403 Forbidden: SignatureDoesNotMatch"),
                "{error}"
            );
            assert!(
                !error.contains("hunter2") && error.contains("check the credentials"),
                "{error}"
            );
        }
    }
}

#[tokio::test]
async fn a_rotated_credentials_file_is_read_after_a_failure() {
    let server = Server::start(|head| {
        if head.contains("Credential=new/") && head.contains("/eu-1/") {
            (200, String::new())
        } else {
            (403, refusal("InvalidAccessKeyId", ""))
        }
    });
    let server = server.await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("credentials");
    let write = |id| {
        let other = "[default]\r\naws_access_key_id = other\r\n";
        let own =
            format!("AWS_ACCESS_KEY_ID = {id} \r\naws_secret_access_key=s\r\nregion=eu-1\r\n");
        std::fs::write(&file, format!("\u{feff}{other}[profile backup]\r\n{own}")).unwrap();
    };
    write("old");
    let variables = [
        ("AWS_SHARED_CREDENTIALS_FILE", file.to_str().unwrap()),
        ("AWS_PROFILE", "backup"),
    ];
    let store = server.store("s3://logs", &variables);
    store.put("a", Vec::new()).await.unwrap_err();
    write("new");
    store.put("a", Vec::new()).await.unwrap();
}

#[tokio::test]
async fn only_an_azure_container_has_a_separate_url_for_readers() {
    let server = Server::start(|_| (400, String::new())).await;
    let account = [("AZURE_STORAGE_ACCOUNT", "a")];
    let url = |url| server.store(url, &account).url_for_readers();
    assert_eq!(
        url("az://lake").unwrap(),
        "abfss://lake@a.dfs.core.windows.net"
    );
    assert_eq!(
        url("az://lake/x/y").unwrap(),
        "abfss://lake@a.dfs.core.windows.net/x/y"
    );
    assert_eq!(url("s3://lake"), None);
}

#[tokio::test]
async fn instance_metadata_is_queried_only_if_that_is_allowed() {
    let server = Server::start(|_| (400, String::new())).await;
    let account = [("AZURE_STORAGE_ACCOUNT", "a")];
    for url in ["s3://logs", "az://logs"] {
        let error = server.store(url, &account).list("").await.unwrap_err();
        assert!(error.to_string().starts_with("no credentials"), "{error}");
    }
    // The test cannot redirect Google's metadata address to the scripted server, so it checks the Google client without
    // sending a request.
    let google = Bucket {
        cloud: chronik_io::store::Cloud::Google,
        name: "logs".to_owned(),
        prefix: String::new(),
    };
    assert!(credentials::client(&google, &Access::default()).is_err());
    let address = chronik_http::Url::parse("http://metadata.google.internal/").unwrap();
    let dialer = chronik_http::Dialer {
        tls: None,
        proxies: chronik_http::Proxies::NONE,
    };
    assert!(!connector::Connector::new(dialer, false).may_reach(&address));
    assert!(server.heads.lock().is_empty());

    server
        .store_with("s3://logs", &[], true)
        .list("")
        .await
        .unwrap_err();
    assert!(
        server.last().starts_with("PUT /latest/api/token"),
        "{}",
        server.last()
    );
}

#[tokio::test]
async fn a_wrong_variable_is_named_without_its_value() {
    let server = Server::start(|_| (200, String::new())).await;
    for (url, name, value) in [
        (
            "s3://logs",
            "AWS_ENDPOINT_URL",
            &server.url["http://".len()..],
        ),
        ("s3://logs", "AWS_ACCESS_KEY_ID", "two\nlines"),
        ("s3://logs", "AWS_REGION", "eu-1 # production"),
        (
            "s3://logs",
            "AWS_SHARED_CREDENTIALS_FILE",
            "[default] aws_secret_access_key=s",
        ),
        (
            "gs://logs",
            "GOOGLE_APPLICATION_CREDENTIALS",
            r#"{"private_key":"k"}"#,
        ),
    ] {
        let store = server.store(url, &[KEYS[0], KEYS[1], (name, value)]);
        let error = store.list("").await.unwrap_err().to_string();
        assert!(error.starts_with(name) && !error.contains(value), "{error}");
    }
    assert!(server.heads.lock().is_empty());
}
