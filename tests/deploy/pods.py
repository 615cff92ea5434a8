"""Resolves the variables, arguments, volumes and probes of a pod's containers as the kubelet does."""

import functools
import re
import ssl
import urllib.request
from collections.abc import Callable
from typing import Any

from engine import Container, Engine

Object = dict[str, Any]
# Returns the data of a configMap or secret, the `token` of a serviceAccountToken, or the `uid` of a claim.
Reader = Callable[[str, str], dict[str, str]]


def container(engine: Engine, pod: Object, spec: Object, read: Reader) -> Container:
    name, context = pod["metadata"]["name"], pod["spec"]["securityContext"]
    user = f"{context['runAsUser']}:{context['runAsGroup']}"
    env: dict[str, str] = {}

    def expand(text: str) -> str:
        return re.sub(r"\$\((\w+)\)", lambda found: env[found[1]], text)

    for variable in spec.get("env", []):
        source = variable.get("valueFrom", {})
        if reference := source.get("secretKeyRef"):
            env[variable["name"]] = read("secret", reference["name"])[reference["key"]]
        else:
            env[variable["name"]] = field(pod, source) if source else expand(variable["value"])
    volumes = {volume["name"]: volume for volume in pod["spec"].get("volumes", [])}
    mounts = {}
    for mount in spec.get("volumeMounts", []):
        volume = volumes[mount["name"]]
        directory = f"{pod['metadata'].get('uid', name)}-{mount['name']}"
        if claim := volume.get("persistentVolumeClaim"):
            directory = read("persistentVolumeClaim", claim["claimName"])["uid"]
        mounts[mount["mountPath"]] = engine.volume(directory, files(pod, volume, read), user)
    return Container(name, [expand(arg) for arg in spec["args"]], env, mounts, user=user)


def field(pod: Object, source: Object) -> str:
    return str(functools.reduce(lambda parent, key: parent[key], source["fieldRef"]["fieldPath"].split("."), pod))


def files(pod: Object, volume: Object, read: Reader) -> dict[str, str]:
    found: dict[str, str] = {}
    for sources in volume.get("projected", {}).get("sources", [volume]):
        for kind, source in sources.items():
            if kind in ("configMap", "secret"):
                data = read(kind, source.get("secretName") or source["name"])
                found |= {item["path"]: data[item["key"]] for item in source.get("items", [])} or data
            elif kind == "serviceAccountToken":
                found[source["path"]] = read(kind, pod["spec"]["serviceAccountName"])["token"]
            elif kind == "downwardAPI":
                found |= {item["path"]: field(pod, item) for item in source["items"]}
    return found


def port(spec: Object, name: str) -> int:
    (number,) = (port["containerPort"] for port in spec["ports"] if port["name"] == name)
    return int(number)


def probe(running: Container, spec: Object, name: str) -> bool:
    get = spec[name]["httpGet"]
    # The kubelet does not verify certificates either.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    url = f"{get['scheme'].lower()}://{running.address}:{port(spec, get['port'])}{get['path']}"
    try:
        urllib.request.urlopen(url, timeout=10, context=context).close()
    except OSError:
        return False
    return True
