"""Prints the rows of an Iceberg table as JSON lines, in one form for every engine.

Usage: table_reader.py ENGINE LOCATION, where the location is the table's folder or CATALOG_URL/TOPIC. It runs in an
environment of its own, with `table-readers.txt`. The bucket's endpoint and keys come from the AWS_ variables.
"""

import datetime
import decimal
import importlib
import json
import os
import sys
from collections.abc import Iterator
from pathlib import Path

REGION = "us-east-1"
Row = dict[str, object]


def duckdb_rows(location: str) -> Iterator[Row]:
    import duckdb

    database = duckdb.connect(config={"autoinstall_known_extensions": False})
    for name in ["httpfs", "avro", "iceberg"]:
        package = Path(importlib.import_module(f"duckdb_extension_{name}").__path__[0])
        database.execute(f"LOAD '{next(package.rglob('*.duckdb_extension'))}'")
    if endpoint := os.environ.get("AWS_ENDPOINT_URL"):
        keys = f"KEY_ID '{os.environ['AWS_ACCESS_KEY_ID']}', SECRET '{os.environ['AWS_SECRET_ACCESS_KEY']}'"
        address = f"ENDPOINT '{endpoint.removeprefix('http://')}', USE_SSL false, URL_STYLE 'path', REGION '{REGION}'"
        database.execute(f"CREATE SECRET (TYPE s3, {keys}, {address})")
    table = f"iceberg_scan('{location}')"
    if location.startswith("http:"):
        catalog, topic = location.rsplit("/", 1)
        database.execute(f"ATTACH '' AS c (TYPE iceberg, ENDPOINT '{catalog}', AUTHORIZATION_TYPE 'none')")
        table = f'c.topics."{topic}"'
    result = database.execute(f"SELECT * FROM {table}")
    names = [column[0] for column in result.description]
    return (dict(zip(names, row, strict=True)) for row in result.fetchall())


def pyiceberg_rows(location: str) -> Iterator[Row]:
    from pyiceberg.catalog.rest import RestCatalog
    from pyiceberg.table import StaticTable

    properties = {"s3.region": REGION}
    if endpoint := os.environ.get("AWS_ENDPOINT_URL"):
        properties["s3.endpoint"] = endpoint
        properties["s3.access-key-id"] = os.environ["AWS_ACCESS_KEY_ID"]
        properties["s3.secret-access-key"] = os.environ["AWS_SECRET_ACCESS_KEY"]
    if location.startswith("http:"):
        catalog, topic = location.rsplit("/", 1)
        table = RestCatalog("c", uri=catalog, **properties).load_table(("topics", topic))
    else:
        table = StaticTable.from_metadata(location, properties)
    return iter(table.scan().to_arrow().to_pylist(maps_as_pydicts="strict"))


def plain(value: object) -> str:
    match value:
        case bytes():
            return value.hex()
        case datetime.datetime() if value.tzinfo:
            return value.astimezone(datetime.UTC).isoformat()
        case datetime.date():
            return value.isoformat()
        case decimal.Decimal():
            return str(value)
    raise TypeError(type(value))


if __name__ == "__main__":
    engine, location = sys.argv[1:]
    for row in {"duckdb": duckdb_rows, "pyiceberg": pyiceberg_rows}[engine](location):
        print(json.dumps(row, default=plain))
