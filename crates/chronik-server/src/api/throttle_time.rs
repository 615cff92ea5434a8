//! The `throttle_time_ms` field of responses. Every handler's response type must be listed in `with_field!` or
//! `without_field!`.

use std::time::Duration;

use chronik_protocol::generated;

/// A response that can be throttled.
pub(crate) trait ThrottleTime {
    /// Raises `throttle_time_ms` to at least the given time. Has no effect on a response type or version without that
    /// field.
    fn set_throttle_time(&mut self, _throttle: Duration) {}
}

/// Converts a throttle time to the milliseconds in a response.
pub(super) fn millis(throttle: Duration) -> i32 {
    i32::try_from(throttle.as_millis()).unwrap_or(i32::MAX)
}

macro_rules! with_field {
    ($($response:ident)*) => {
        $(impl ThrottleTime for generated::$response {
            fn set_throttle_time(&mut self, throttle: Duration) {
                self.throttle_time_ms = self.throttle_time_ms.max(millis(throttle));
            }
        })*
    };
}

macro_rules! without_field {
    ($($response:ident)*) => {
        $(impl ThrottleTime for generated::$response {})*
    };
}

with_field! {
    ProduceResponse FetchResponse ListOffsetsResponse MetadataResponse OffsetCommitResponse
    OffsetFetchResponse FindCoordinatorResponse JoinGroupResponse HeartbeatResponse
    LeaveGroupResponse SyncGroupResponse DescribeGroupsResponse ListGroupsResponse
    ApiVersionsResponse CreateTopicsResponse DeleteTopicsResponse DeleteRecordsResponse
    AddPartitionsToTxnResponse AddOffsetsToTxnResponse EndTxnResponse DescribeTransactionsResponse
    ListTransactionsResponse ConsumerGroupHeartbeatResponse ConsumerGroupDescribeResponse
    InitProducerIdResponse OffsetForLeaderEpochResponse DescribeAclsResponse CreateAclsResponse
    DeleteAclsResponse DescribeConfigsResponse AlterConfigsResponse AlterReplicaLogDirsResponse
    DescribeLogDirsResponse CreatePartitionsResponse CreateDelegationTokenResponse
    RenewDelegationTokenResponse ExpireDelegationTokenResponse DescribeDelegationTokenResponse
    DeleteGroupsResponse ElectLeadersResponse IncrementalAlterConfigsResponse
    AlterPartitionReassignmentsResponse ListPartitionReassignmentsResponse OffsetDeleteResponse
    DescribeClientQuotasResponse AlterClientQuotasResponse DescribeUserScramCredentialsResponse
    AlterUserScramCredentialsResponse UpdateFeaturesResponse DescribeClusterResponse
    DescribeProducersResponse UnregisterBrokerResponse ListConfigResourcesResponse
    DescribeTopicPartitionsResponse AddRaftVoterResponse RemoveRaftVoterResponse TxnOffsetCommitResponse
    GetTelemetrySubscriptionsResponse PushTelemetryResponse ShareGroupHeartbeatResponse
    ShareGroupDescribeResponse ShareFetchResponse ShareAcknowledgeResponse
    StreamsGroupHeartbeatResponse StreamsGroupDescribeResponse DescribeShareGroupOffsetsResponse
    AlterShareGroupOffsetsResponse DeleteShareGroupOffsetsResponse
    StreamsGroupTopologyDescriptionUpdateResponse UnregisterControllerResponse
}

without_field! {
    SaslHandshakeResponse SaslAuthenticateResponse DescribeQuorumResponse OperateClusterResponse
    DescribeOperationsResponse RecoverQuorumResponse DescribeSecurityResponse WriteTxnMarkersResponse
    DescribeShareDeliveryResponse ImportBatchesResponse FlushBackupResponse ImportTransactionsResponse
    DescribeTablesResponse InspectTableResponse EraseTableRowsResponse SalvageLogsResponse
    RecordAppliedFilesResponse DescribeDiagnosticsResponse AlterAlertsResponse AlterSecurityResponse
    RecordCopiedAclsResponse DescribeTrashResponse AlterTrashResponse DescribeShareJobsResponse AlterShareJobsResponse
}
