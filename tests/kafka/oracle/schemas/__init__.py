"""Messages that kafka-python lacks, or has only in older versions.

Each class gets its fields from the JSON file of its name.
"""

# kafka-python has no types for its classes.
# mypy: disable-error-code="misc, call-arg"

from kafka.protocol.api_message import ApiMessage


class ConsumerGroupHeartbeatRequest(ApiMessage, load_json=__name__): ...


class ConsumerGroupHeartbeatResponse(ApiMessage, load_json=__name__): ...


class ConsumerGroupDescribeRequest(ApiMessage, load_json=__name__): ...


class ConsumerGroupDescribeResponse(ApiMessage, load_json=__name__): ...


class ApiVersionsRequest(ApiMessage, load_json=__name__): ...


class TxnOffsetCommitRequest(ApiMessage, load_json=__name__): ...


class TxnOffsetCommitResponse(ApiMessage, load_json=__name__): ...


class DeleteGroupsRequest(ApiMessage, load_json=__name__): ...


class DeleteGroupsResponse(ApiMessage, load_json=__name__): ...


class ShareGroupHeartbeatRequest(ApiMessage, load_json=__name__): ...


class ShareGroupHeartbeatResponse(ApiMessage, load_json=__name__): ...


class ShareGroupDescribeRequest(ApiMessage, load_json=__name__): ...


class ShareGroupDescribeResponse(ApiMessage, load_json=__name__): ...


class ShareFetchRequest(ApiMessage, load_json=__name__): ...


class ShareFetchResponse(ApiMessage, load_json=__name__): ...


class ShareAcknowledgeRequest(ApiMessage, load_json=__name__): ...


class ShareAcknowledgeResponse(ApiMessage, load_json=__name__): ...


class DescribeShareGroupOffsetsRequest(ApiMessage, load_json=__name__): ...


class DescribeShareGroupOffsetsResponse(ApiMessage, load_json=__name__): ...


class AlterShareGroupOffsetsRequest(ApiMessage, load_json=__name__): ...


class AlterShareGroupOffsetsResponse(ApiMessage, load_json=__name__): ...


class DeleteShareGroupOffsetsRequest(ApiMessage, load_json=__name__): ...


class DeleteShareGroupOffsetsResponse(ApiMessage, load_json=__name__): ...
