"""Prints the rows of an Iceberg table as JSON lines, in one form for every engine.

Usage: table_reader.py ENGINE LOCATION, where the location is the table's folder or CATALOG_URL/TOPIC. With - as the
location, it runs the statements of its input and prints their results. It runs in an environment of its own, with
`table-readers.txt`. The bucket's endpoint and keys come from the AWS_ variables, and Spark's jars from ICEBERG_JARS.
"""

import datetime
import decimal
import importlib
import json
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

REGION = "us-east-1"
ENDPOINT = os.environ.get("AWS_ENDPOINT_URL")
KEY, SECRET = (os.environ.get(f"AWS_{name}") for name in ["ACCESS_KEY_ID", "SECRET_ACCESS_KEY"])
Row = dict[str, object]


def open_duckdb() -> Any:
    import duckdb

    database = duckdb.connect(config={"autoinstall_known_extensions": False})
    for name in ["httpfs", "avro", "iceberg"]:
        package = Path(importlib.import_module(f"duckdb_extension_{name}").__path__[0])
        database.execute(f"LOAD '{next(package.rglob('*.duckdb_extension'))}'")
    if ENDPOINT:
        address = f"ENDPOINT '{ENDPOINT.removeprefix('http://')}', USE_SSL false, URL_STYLE 'path', REGION '{REGION}'"
        database.execute(f"CREATE SECRET (TYPE s3, KEY_ID '{KEY}', SECRET '{SECRET}', {address})")
    return database


def duckdb_rows(location: str) -> Iterator[Row]:
    database, table = open_duckdb(), f"iceberg_scan('{location}')"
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
    if ENDPOINT:
        properties |= {"s3.endpoint": ENDPOINT, "s3.access-key-id": KEY, "s3.secret-access-key": SECRET}
    if location.startswith("http:"):
        catalog, topic = location.rsplit("/", 1)
        table = RestCatalog("c", uri=catalog, **properties).load_table(("topics", topic))
    else:
        table = StaticTable.from_metadata(location, properties)
    return iter(table.scan().to_arrow().to_pylist(maps_as_pydicts="strict"))


def open_clickhouse() -> Any:
    from chdb.session import Session

    return Session()


def clickhouse_rows(location: str) -> Iterator[Row]:
    """Only through the catalog, of a bucket that TABLE_BUCKET names."""
    catalog, topic = location.rsplit("/", 1)
    session, bucket = open_clickhouse(), f"{ENDPOINT}/{os.environ['TABLE_BUCKET']}"
    session.query("SET allow_database_iceberg = 1, output_format_arrow_string_as_string = 0")
    settings = f"catalog_type = 'rest', warehouse = 'w', vended_credentials = false, storage_endpoint = '{bucket}'"
    session.query(f"CREATE DATABASE c ENGINE = DataLakeCatalog('{catalog}', '{KEY}', '{SECRET}') SETTINGS {settings}")
    rows = session.query(f"SELECT * FROM c.`topics.{topic}`", "ArrowTable").to_pylist(maps_as_pydicts="strict")
    return (with_text("", row) for row in rows)


def with_text(name: str, value: Any) -> Any:
    """ClickHouse has one type for text and bytes, so the column's name decides."""
    match value:
        case bytes() if not name.endswith(("_bytes", "blob")):
            return value.decode()
        case list():
            return [with_text(name, item) for item in value]
        case dict():
            return {(text := with_text("", key)): with_text(str(text), item) for key, item in value.items()}
    return value


def spark_rows(location: str) -> Iterator[Row]:
    """Only through the catalog."""
    from pyspark.sql import SparkSession

    catalog, topic = location.rsplit("/", 1)
    settings = {"spark.ui.enabled": "false", "spark.jars": os.environ["ICEBERG_JARS"]}
    settings |= {"spark.sql.catalog.c": "org.apache.iceberg.spark.SparkCatalog", "spark.sql.catalog.c.type": "rest"}
    builder = SparkSession.builder.master("local[1]").config(map=settings | {"spark.sql.catalog.c.uri": catalog})
    return iter(builder.getOrCreate().table(f"c.topics.`{topic}`").toArrow().to_pylist(maps_as_pydicts="strict"))


def run_statements(engine: str, statements: list[str]) -> None:
    database = open_duckdb() if engine == "duckdb" else open_clickhouse()
    for statement in statements:
        print(database.execute(statement).fetchall() if engine == "duckdb" else database.query(statement))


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
    readers = {"duckdb": duckdb_rows, "pyiceberg": pyiceberg_rows, "clickhouse": clickhouse_rows, "spark": spark_rows}
    if location == "-":
        run_statements(engine, sys.stdin.read().split(";")[:-1])
    else:
        for row in readers[engine](location):
            print(json.dumps(row, default=plain))
