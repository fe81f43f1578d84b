"""botocore, which boto3 builds on.

Sessions, clients and resources are saved by their attributes, and urllib3's adapter leaves out the connections.
They hold descriptions of services, tens of thousands of dicts that nothing modifies. Each is saved as one text.
"""

from __future__ import annotations

import collections
import io
import json
import weakref
from typing import Any

from reitos.adapters import Unsaveable
from reitos.state.adapters._aws_credentials import adapter
from reitos.state.objects.column_memory import Call
from reitos.wording.stored_reasons import stored_reason

_texts: weakref.WeakKeyDictionary[Any, str] = weakref.WeakKeyDictionary()  # by the description's owner


def text_of(owner: Any, description: Any) -> str:
    if owner not in _texts:
        _texts[owner] = json.dumps(description)
    return _texts[owner]


def parse(text: str) -> Any:
    return json.loads(text, object_pairs_hook=collections.OrderedDict)


@adapter.attributes("botocore.loaders.Loader")
def loader_without_cache(loader: Any) -> dict[str, Any]:
    return {**vars(loader), "_cache": {}}


@adapter.attributes("botocore.regions.EndpointResolver")
def resolver_attributes(resolver: Any) -> dict[str, Any]:
    return {**vars(resolver), "_endpoint_data": Call(parse, (text_of(resolver, resolver._endpoint_data),))}


@adapter.reducer("botocore.model.ServiceModel")
def reduce_service(model: Any) -> tuple[Any, ...]:
    return type(model), (Call(parse, (text_of(model, model._service_description),)), model._service_name)


@adapter.reducer("botocore.model.OperationModel")
def reduce_operation(operation: Any) -> tuple[Any, ...]:
    return find_operation, (operation.service_model, operation.name)


def find_operation(model: Any, name: str) -> Any:
    return model.operation_model(name)


@adapter.reducer("botocore.response.StreamingBody")
def reduce_body(body: Any) -> tuple[Any, ...]:
    if body._content_length is None or body._amount_read != int(body._content_length):
        raise Unsaveable(stored_reason("unsaved-response-body"))
    return finished_body, (body._content_length,)


def finished_body(length: str | int) -> Any:
    from botocore.response import StreamingBody
    body = StreamingBody(io.BytesIO(), length)
    body._amount_read = int(length)
    return body
