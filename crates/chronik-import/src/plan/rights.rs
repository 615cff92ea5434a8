//! Finds the permissions that the migration's users lack at the source and at the target.

use std::collections::BTreeSet;

use chronik_client::Client;
use chronik_controller::acl::AclOperation::{self, Alter, AlterConfigs, DescribeConfigs, Read};

use super::Planner;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::groups::for_each;

/// The operations needed on each topic at the target. Create is not listed, because it may be granted on the cluster
/// instead of the topic. It is checked by validating the creation of the new topics.
const AT_TARGET: [(AclOperation, &str); 4] = [
    (Read, "Read"),
    (Alter, "Alter"),
    (DescribeConfigs, "DescribeConfigs"),
    (AlterConfigs, "AlterConfigs"),
];
const AT_SOURCE: [(AclOperation, &str); 2] = [(Read, "Read"), (DescribeConfigs, "DescribeConfigs")];

impl Planner {
    /// Reports missing permissions, and returns the topics for which none is missing.
    pub(super) async fn check_rights(&mut self, names: &[String]) -> Result<Vec<String>, Error> {
        let source = self.source.clone();
        let mut lacking = self.check_topics(&source, names, &AT_SOURCE).await?;
        let groups = source.client.list_groups().await.map_err(Error::Source)?;
        if !source
            .client
            .may_describe_any_group()
            .await
            .map_err(Error::Source)?
        {
            let text = "the source's user lacks Describe on all groups, and the offsets of hidden groups are not \
                        copied";
            self.add("rights", groups.is_empty(), text, Vec::new());
        }
        if let Some(target) = self.target.clone() {
            lacking.extend(self.check_topics(&target, names, &AT_TARGET).await?);
            if target
                .client
                .cluster_rights()
                .await
                .map_err(Error::Target)?
                .lacks(Alter.code())
            {
                self.add(
                    "rights",
                    true,
                    "the target's user lacks Alter on the cluster",
                    Vec::new(),
                );
            }
            let check = |client: Client, group: String| async move {
                Ok((!client.may_read_group(&group).await?).then_some(group))
            };
            let denied = for_each(
                &target.client,
                groups.into_iter().map(|group| group.group),
                check,
            )
            .await;
            let mut denied: Vec<_> = denied
                .map_err(Error::Target)?
                .into_iter()
                .flatten()
                .collect();
            denied.sort();
            self.block(
                "rights",
                "the target's user lacks Read on the group",
                denied,
            );
        }
        Ok(names
            .iter()
            .filter(|name| !lacking.contains(*name))
            .cloned()
            .collect())
    }

    /// Returns the topics on which the user lacks one of these operations.
    async fn check_topics(
        &mut self,
        endpoint: &Endpoint,
        names: &[String],
        needed: &[(AclOperation, &str)],
    ) -> Result<BTreeSet<String>, Error> {
        let rights = endpoint.client.topic_rights(names).await;
        let rights = rights.map_err(|error| endpoint.error(error))?;
        let mut all = BTreeSet::new();
        for (operation, word) in needed {
            let lacking = rights
                .iter()
                .filter(|(_, rights)| rights.lacks(operation.code()));
            let lacking: Vec<_> = lacking.map(|(name, _)| name.clone()).collect();
            all.extend(lacking.iter().cloned());
            let text = format!("the {}'s user lacks {word} on the topic", endpoint.side);
            self.block("rights", &text, lacking);
        }
        Ok(all)
    }
}
