//! Creates and deletes ACLs. Both are idempotent.
//!
//! Upholds invariant I14: the number of ACLs, their size and the work of one request have limits.

use chronik_types::{ErrorCode, Principal};

use crate::acl::{Acl, AclFilter, Acls, CLUSTER_NAME, ResourceType};
use crate::error::{ApiError, ItemResult};
use crate::image::MetadataImage;
use crate::record::{MAX_RECORDS_PER_USER_REQUEST, MetadataRecord};

/// How many ACLs the filters of one request may be compared with: 100 scans of a full set.
const COMPARISONS_MAX: usize = 100 * Acls::COUNT_MAX;

/// Creates ACLs, and returns the result for each, in order.
pub(super) fn create(
    image: &MetadataImage,
    wanted: &[Acl],
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<Vec<ItemResult<()>>> {
    if wanted.len() > MAX_RECORDS_PER_USER_REQUEST {
        return Err(too_many("create"));
    }
    let mut acls = Acls::clone(image.acls());
    let results = wanted.iter().map(|acl| {
        validate(acl)?;
        if !acls.insert(acl.clone()) {
            return Ok(());
        }
        if let Err(full) = check_capacity(&acls) {
            acls.remove(acl);
            return Err(full);
        }
        records.push(MetadataRecord::AclChanged {
            acl: acl.clone(),
            exists: true,
        });
        Ok(())
    });
    Ok(results.collect())
}

/// Deletes ACLs, and returns the ones that each filter matched. A request that exceeds a limit deletes nothing.
pub(super) fn delete(
    image: &MetadataImage,
    filters: &[AclFilter],
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<Vec<Vec<Acl>>> {
    if filters.len() > MAX_RECORDS_PER_USER_REQUEST {
        return Err(too_many("delete"));
    }
    let mut compared = 0;
    let mut matched = 0;
    let mut matched_bytes = 0;
    let mut results = Vec::with_capacity(filters.len());
    for filter in filters {
        let candidates = image.acls().candidates(filter).inspect(|_| compared += 1);
        let matches: Vec<Acl> = candidates.filter(|a| filter.matches(a)).cloned().collect();
        matched += matches.len();
        matched_bytes += matches.iter().map(Acl::text_bytes).sum::<usize>();
        if matched > MAX_RECORDS_PER_USER_REQUEST || matched_bytes > Acls::TEXT_BYTES_MAX {
            return Err(too_many("delete"));
        }
        if compared > COMPARISONS_MAX {
            return Err(invalid(
                "Too many filters without an exact resource name; split the request.",
            ));
        }
        results.push(matches);
    }
    let mut deleted: Vec<&Acl> = results.iter().flatten().collect();
    deleted.sort_unstable();
    deleted.dedup();
    records.extend(deleted.into_iter().map(|acl| MetadataRecord::AclChanged {
        acl: acl.clone(),
        exists: false,
    }));
    Ok(results)
}

fn validate(acl: &Acl) -> ItemResult<()> {
    /// The longest string that every version of DescribeAcls can return.
    const TEXT_BYTES_MAX: usize = i16::MAX as usize;
    let texts = [&acl.name, &acl.principal, &acl.host];
    if texts.iter().any(|text| text.len() > TEXT_BYTES_MAX) {
        return Err(invalid("A resource name, principal or host is too long."));
    }
    if acl.resource_type == ResourceType::Cluster && acl.name != CLUSTER_NAME {
        return Err(invalid(format!(
            "The only valid name for the CLUSTER resource is {CLUSTER_NAME}"
        )));
    }
    if acl.name.is_empty() {
        return Err(invalid("The resource name must not be empty."));
    }
    if Principal::parse(&acl.principal).is_none() {
        return Err(invalid(
            "The principal must have the form TYPE:NAME, such as User:alice.",
        ));
    }
    if acl.has_invalid_host() {
        return Err(invalid(if acl.host.is_empty() {
            "The host must not be empty; * stands for all.".to_owned()
        } else {
            format!(
                "Invalid CIDR notation '{:.100}': expected a network such as 10.0.0.0/8 or 2001:db8::/32.",
                acl.host
            )
        }));
    }
    Ok(())
}

fn check_capacity(acls: &Acls) -> ItemResult<()> {
    if acls.len() <= Acls::COUNT_MAX && acls.text_bytes() <= Acls::TEXT_BYTES_MAX {
        return Ok(());
    }
    let text = format!(
        "A cluster stores at most {} ACLs with {} MiB of text; delete some, or use prefixed ACLs.",
        Acls::COUNT_MAX,
        Acls::TEXT_BYTES_MAX >> 20
    );
    Err(ApiError::new(ErrorCode::PolicyViolation, text))
}

fn too_many(verb: &str) -> ApiError {
    invalid(format!(
        "One request can {verb} at most {MAX_RECORDS_PER_USER_REQUEST} ACLs."
    ))
}

fn invalid(text: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, text)
}
