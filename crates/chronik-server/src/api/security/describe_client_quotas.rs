//! DescribeClientQuotas: v0-v1 (v1 is flexible). Responds from this node's image.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_controller::{ApiError, QuotaEntity, QuotaFilter, QuotaValues};
use chronik_protocol::generated::describe_client_quotas_request::DescribeClientQuotasRequest;
use chronik_protocol::generated::describe_client_quotas_response::{
    DescribeClientQuotasResponse, EntityData, EntryData, ValueData,
};

use crate::api::access::Access;
use crate::api::{Context, Handled, Handler, message};

pub(in crate::api) struct DescribeClientQuotas;

impl Handler for DescribeClientQuotas {
    type Request = DescribeClientQuotasRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const ACCESS: Access<DescribeClientQuotasRequest> =
        Access::cluster(AclOperation::DescribeConfigs, |_, _, error| failed(error));

    async fn handle(
        context: Context,
        request: DescribeClientQuotasRequest,
    ) -> Handled<DescribeClientQuotasResponse> {
        let components = request.components.iter();
        let components = components.map(|c| (&*c.entity_type, c.match_type, c.r#match.as_deref()));
        let response = match QuotaFilter::parse(components, request.strict) {
            Ok(filter) => {
                let image = context.node.image();
                let all = image.client_quotas().iter();
                let selected = all.filter(|(entity, _)| filter.matches(entity));
                DescribeClientQuotasResponse {
                    entries: Some(selected.map(describe).collect()),
                    ..DescribeClientQuotasResponse::default()
                }
            }
            Err(error) => failed(error),
        };
        response.into()
    }
}

fn failed(error: ApiError) -> DescribeClientQuotasResponse {
    DescribeClientQuotasResponse {
        error_code: error.code.code(),
        error_message: message(error.message),
        entries: None,
        ..DescribeClientQuotasResponse::default()
    }
}

fn describe((entity, values): (&QuotaEntity, &QuotaValues)) -> EntryData {
    let entity = entity.parts().into_iter().map(|(kind, name)| EntityData {
        entity_type: kind.into(),
        entity_name: name.map(Into::into),
    });
    let values = values.iter().map(|(key, value)| ValueData {
        key: key.name().into(),
        value,
    });
    EntryData {
        entity: entity.collect(),
        values: values.collect(),
    }
}
