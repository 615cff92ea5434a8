//! The TLS requests between nodes: the state of a node's TLS files, and whether the node would accept a certificate.
//!
//! ```text
//! request:  version u8, candidate option (host string, chain)
//! response: version u8, then
//!           without a candidate: faults list of string, is checked bool, has expired bool
//!           with one: verdict option (own chain, objection option string)
//! chain:    list of sized DER certificates
//! ```
//! Only a node with TLS sends the request.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use chronik_io::task;
use chronik_security::tls::{TlsStatus, unix_seconds};
use chronik_settings::INTERNAL_LISTENER;
use chronik_tls::rustls::pki_types::CertificateDer;
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{AnyError, NodeId};

use super::Broker;
use super::message_format::MessageFormat;
use crate::peer::{Channel, PeerApiKey};

const FORMAT: MessageFormat = MessageFormat {
    what: "a TLS report",
    version: 0,
};
/// How long to wait for a node's response. A node that takes longer counts as down.
const RESPONSE_MAX: Duration = Duration::from_secs(1);

type Chain = Vec<CertificateDer<'static>>;

/// A certificate that a node wants to present on its internal listener, with the host name that the certificate must be
/// valid for.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Candidate {
    pub(crate) host: String,
    pub(crate) chain: Chain,
}

/// Another node's response to a [`Candidate`].
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Verdict {
    /// The certificate that the other node presents.
    pub(crate) chain: Chain,
    /// Why the other node would refuse the candidate. The text completes a sentence about the certificate.
    pub(crate) objection: Option<String>,
}

impl Broker {
    /// Returns the TLS status of this node and of each other node that responds. The result is empty if this node has
    /// no TLS.
    pub(crate) async fn tls_statuses(&self) -> BTreeMap<NodeId, TlsStatus> {
        let mut statuses = BTreeMap::new();
        if self.security.tls.listeners().is_empty() {
            return statuses;
        }
        let own = self.security.tls.status(&self.env.clock);
        let (own, others) = tokio::join!(own, self.request_tls_reports(None));
        statuses.insert(self.config.node_id, own);
        statuses.extend(others.into_iter().filter_map(|(node, response)| {
            Some((node, FORMAT.decode(&response?, read_status).ok()?))
        }));
        statuses
    }

    /// Returns each other broker's verdict on the candidate, or `None` for a broker that did not respond or has no
    /// internal TLS.
    pub(crate) async fn verdicts(&self, candidate: &Candidate) -> Vec<(NodeId, Option<Verdict>)> {
        let read = |response: Bytes| FORMAT.decode(&response, |r| r.option(read_verdict)).ok()?;
        let responses = self.request_tls_reports(Some(candidate)).await.into_iter();
        let verdicts = responses.map(|(node, response)| (node, response.and_then(read)));
        verdicts.collect()
    }

    /// Serves another node's request for this node's TLS status, or for its verdict on a certificate.
    pub(crate) async fn serve_tls_report(&self, body: &[u8]) -> Result<Bytes, AnyError> {
        let candidate = FORMAT.decode(body, |r| r.option(read_candidate));
        let Some(candidate) = candidate? else {
            let status = self.security.tls.status(&self.env.clock).await;
            return Ok(FORMAT.encode(|w| write_status(w, &status)));
        };
        let context = self.security.tls.context(INTERNAL_LISTENER);
        let now = unix_seconds(&self.env.clock);
        let verdict = task::blocking(move || {
            let stores = context?.stores();
            let checked = stores.check_peer(&candidate.chain, Some(&candidate.host), now);
            Some(Verdict {
                chain: stores.chain().to_vec(),
                objection: checked.err(),
            })
        });
        let verdict = verdict.await;
        Ok(FORMAT.encode(|w| w.option(verdict.as_ref(), write_verdict)))
    }

    async fn request_tls_reports(
        &self,
        candidate: Option<&Candidate>,
    ) -> Vec<(NodeId, Option<Bytes>)> {
        let image = self.image();
        let body = FORMAT.encode(|w| w.option(candidate, write_candidate));
        let call = |node| {
            let channel = Channel::Control;
            let key = PeerApiKey::TlsReport;
            let address = self.peers.address(node)?;
            Some(self.peers.call(node, &address, channel, key, body.clone()))
        };
        let others = image.brokers().filter(|b| b.node != self.config.node_id);
        let calls: Vec<_> = others
            .map(|broker| (broker.node, call(broker.node)))
            .collect();
        let clock = &self.env.clock;
        let deadline = clock.now() + RESPONSE_MAX;
        let mut responses = Vec::new();
        for (node, call) in calls {
            let response = match call {
                Some(call) => tokio::select! {
                    biased;
                    response = call => response.ok(),
                    () = clock.sleep_until(deadline) => None,
                },
                None => None,
            };
            responses.push((node, response));
        }
        responses
    }
}

fn write_status(w: &mut Writer, status: &TlsStatus) {
    w.list(status.faults.iter(), |w, fault| w.str(fault));
    w.bool(status.is_checked);
    w.bool(status.has_expired);
}

fn read_status(r: &mut Reader<'_>) -> Result<TlsStatus, DecodeError> {
    Ok(TlsStatus {
        faults: r.list(Reader::str)?,
        is_checked: r.bool()?,
        has_expired: r.bool()?,
    })
}

fn write_candidate(w: &mut Writer, candidate: &Candidate) {
    w.str(&candidate.host);
    write_chain(w, &candidate.chain);
}

fn read_candidate(r: &mut Reader<'_>) -> Result<Candidate, DecodeError> {
    Ok(Candidate {
        host: r.str()?,
        chain: read_chain(r)?,
    })
}

fn write_verdict(w: &mut Writer, verdict: &Verdict) {
    write_chain(w, &verdict.chain);
    w.option(verdict.objection.as_deref(), Writer::str);
}

fn read_verdict(r: &mut Reader<'_>) -> Result<Verdict, DecodeError> {
    Ok(Verdict {
        chain: read_chain(r)?,
        objection: r.option(Reader::str)?,
    })
}

fn write_chain(w: &mut Writer, chain: &Chain) {
    w.list(chain.iter(), |w, der| {
        w.sized(|w| w.bytes.extend_from_slice(der));
    });
}

fn read_chain(r: &mut Reader<'_>) -> Result<Chain, DecodeError> {
    r.list(|r| Ok(r.sized()?.rest().to_vec().into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_messages_of_version_0_are_read() {
        let chain: Chain = vec![b"der".to_vec().into()];
        let stored = b"\0\x01\0\0\0\x01h\0\0\0\x01\0\0\0\x03der";
        let candidate = Some(Candidate {
            host: "h".to_owned(),
            chain: chain.clone(),
        });
        let written = FORMAT.encode(|w| w.option(candidate.as_ref(), write_candidate));
        assert_eq!(written, stored[..]);
        assert_eq!(
            FORMAT.decode(stored, |r| r.option(read_candidate)),
            Ok(candidate)
        );

        let stored = b"\0\x01\0\0\0\x01\0\0\0\x03der\x01\0\0\0\x02no";
        let objection = Some("no".to_owned());
        let verdict = Some(Verdict { chain, objection });
        let written = FORMAT.encode(|w| w.option(verdict.as_ref(), write_verdict));
        assert_eq!(written, stored[..]);
        assert_eq!(
            FORMAT.decode(stored, |r| r.option(read_verdict)),
            Ok(verdict)
        );

        let stored = b"\0\0\0\0\x01\0\0\0\x01f\x01\0";
        let status = TlsStatus {
            faults: vec!["f".to_owned()],
            is_checked: true,
            has_expired: false,
        };
        assert_eq!(FORMAT.encode(|w| write_status(w, &status)), stored[..]);
        assert_eq!(FORMAT.decode(stored, read_status), Ok(status));
    }
}
