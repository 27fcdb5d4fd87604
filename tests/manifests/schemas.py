"""Validates objects against the schemas of Kubernetes and of the operators that the manifests use."""

from typing import Any

import kubernetes_validate
from cloudcoil.models.cert_manager.v1 import Certificate, Issuer
from cloudcoil.models.keda.v1alpha1 import ScaledObject
from cloudcoil.models.prometheus_operator.v1 import ServiceMonitor
from pydantic import BaseModel

Object = dict[str, Any]
OPERATORS: dict[str, type[BaseModel]] = {
    "Certificate": Certificate,
    "Issuer": Issuer,
    "ScaledObject": ScaledObject,
    "ServiceMonitor": ServiceMonitor,
}


def check_schema(it: Object) -> None:
    """Refuses fields that are unknown or of the wrong type."""
    if model := OPERATORS.get(it["kind"]):
        # The models pass over fields that they do not know.
        known = model.model_validate(it).model_dump(by_alias=True, exclude_unset=True, mode="json")
        assert known == it, f"{it['kind']} {it} has unknown fields, known are {known}"
    else:
        kubernetes_validate.validate(it, kubernetes_validate.latest_version(), strict=True)
