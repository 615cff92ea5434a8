//! Checks whether a selection of the source's topics is complete. Kafka silently omits the topics that a user may not
//! describe.

use std::collections::BTreeMap;

use chronik_client::Topic;
use chronik_types::ErrorCode;

use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::finding::Finding;
use crate::migration::Migration;
use crate::selection::Selection;

const NO_SUCH_TOPIC: &str = "__no_such_topic";

impl Endpoint {
    /// Reports the topics that the selection misses or may miss, for example because the source hides them. `visible`
    /// holds the topics that the source lists to its user.
    pub(crate) async fn check_selection(
        &self,
        selection: &Selection,
        visible: &BTreeMap<String, Topic>,
    ) -> Result<Vec<Finding>, Error> {
        let (hidden, warning) = match selection.names {
            Some(_) => (Vec::new(), None),
            None => self.hidden_topics(visible).await?,
        };
        let mut findings = selection.findings(visible.keys().chain(&hidden));
        findings.extend(selection.skipped_vendor_topics(visible));
        findings.extend(warning.map(|text| Finding::plain("rights", text)));
        let text = "the source hides these topics from its user, so they are not copied; use a super user, or leave \
                    them out with --exclude";
        let selected = hidden.iter().filter(|name| selection.includes(name));
        findings.extend(Finding::note("rights", text, selected).map(Finding::blocking));
        Ok(findings)
    }

    /// Returns the topics that are known to be hidden, and a warning if there may be more.
    async fn hidden_topics(
        &self,
        visible: &BTreeMap<String, Topic>,
    ) -> Result<(Vec<String>, Option<String>), Error> {
        let client = &self.client;
        // DescribeLogDirs reveals hidden topics, because it lists topics regardless of the user's ACLs on them.
        let stored = client.stored_topics().await;
        let others = stored
            .iter()
            .flatten()
            .filter(|name| !visible.contains_key(*name));
        let others: Vec<_> = others.map(String::as_str).chain([NO_SUCH_TOPIC]).collect();
        let mut retry = client.retry();
        let failed = loop {
            match client.metadata(&others).await {
                Ok((_, failed)) => break failed,
                Err(error) => retry.again(error).await.map_err(Error::Source)?,
            }
        };
        let denied = failed
            .into_iter()
            .filter(|(_, code)| *code == ErrorCode::TopicAuthorizationFailed);
        let (probe, hidden): (Vec<_>, Vec<_>) = denied
            .map(|(name, _)| name)
            .partition(|name| name == NO_SUCH_TOPIC);
        if !probe.is_empty() && hidden.is_empty() {
            let text = "the source hides the topics that its user may not describe, so --all may miss some";
            return Ok((hidden, Some(text.to_owned())));
        }
        let Err(error) = stored else {
            return Ok((hidden, None));
        };
        let is_open = client
            .acls()
            .await
            .is_err_and(|error| error.code() == Some(ErrorCode::SecurityDisabled));
        let text = format!(
            "it cannot be shown that the source hides no topic, group or transactional id from its user, as it does \
             for each that has only other users' ACLs ({error}); use a super user, or one with Describe on the cluster"
        );
        Ok((hidden, (!is_open).then_some(text)))
    }
}

impl Migration<'_> {
    /// Warns about the topics that the selection leaves out. Returns the findings that block the migration as one
    /// message, if there are any.
    pub async fn check_selection(
        &self,
        selection: &Selection,
        of_groups: bool,
    ) -> Result<Option<String>, Error> {
        let client = &self.source.client;
        let visible = client.all_topics().await.map_err(Error::Source)?;
        let findings = self.source.check_selection(selection, &visible).await?;
        if of_groups
            && !client
                .may_describe_any_group()
                .await
                .map_err(Error::Source)?
        {
            self.observer.warning(
                "the source hides the groups that its user may not describe; allow it Describe \
                                     on all groups before the promotion",
            );
        }
        Ok(self.warn_of(&findings))
    }

    /// Reports each non-blocking finding as a warning. Returns the blocking findings as one message, if there are any.
    pub(crate) fn warn_of(&self, findings: &[Finding]) -> Option<String> {
        let (blockers, notes): (Vec<_>, Vec<_>) =
            findings.iter().partition(|finding| finding.is_blocker);
        for note in notes {
            self.warn_once(note.to_string());
        }
        let blockers: Vec<_> = blockers.iter().map(ToString::to_string).collect();
        (!blockers.is_empty()).then(|| blockers.join(". And "))
    }
}
