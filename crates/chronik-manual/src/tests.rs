//! Tests finding, searching and rendering on a small manual.

use expect_test::expect;

use super::*;

const BACKUP: &str = "\
# Backup

<!-- A comment. -->

A backup keeps every topic, and a topic can be deleted.

## Restore a `deleted` topic

See [undo](undo.md#a-topic), [below](#stores), [the format](contributing/format.md) and <https://a.example>.

```sh
# not a heading
chronik backup restore <NAME>
```

### Options

1. Run `chronik backup list --json` on a machine that **can** read the bucket.
   - A nested item.
2. Wait.

## Stores

| Store | URL |
|---|---|
| S3 | `s3://a-bucket/with-a-prefix` |
";
const SETTINGS: &str = "\
# Settings

## Topics

- `delete.retention.ms`: How long the retention keeps a tombstone, in ms. See `retention.ms`.
- `retention.ms`: How long a record is kept.
";
const MANUAL: Manual = Manual(|| &[("backup", BACKUP), ("configurations", SETTINGS)]);

#[test]
fn an_address_names_a_page_or_a_section_with_its_subsections() {
    assert_eq!(MANUAL.find("backup"), Some(BACKUP));
    let section = MANUAL.find("backup/restore-a-deleted-topic").unwrap();
    assert!(section.starts_with("## Restore") && section.ends_with("2. Wait.\n\n"));
    for address in ["", "restore", "backup/not-a-heading", "../backup"] {
        assert_eq!(MANUAL.find(address), None, "{address}");
    }
}

#[test]
fn a_search_prefers_an_exact_name_and_then_a_heading() {
    let best = |query| MANUAL.search(query).into_iter().next();
    let section = best("How do I get Topics back after deleting?").unwrap();
    assert_eq!(section.address(), "backup/restore-a-deleted-topic");
    assert_eq!(best(" Retention.ms ").unwrap().name, Some("retention.ms"));
    for query in ["", "how", "kerberos", "ßß 𠀀𠀀 ąą"] {
        assert!(best(query).is_none(), "{query}");
    }
}

#[test]
fn text_is_wrapped_but_no_command_is_broken() {
    let has_styles = false;
    let narrow = text(
        BACKUP,
        None,
        Layout {
            width: 30,
            has_styles,
        },
    );
    expect![[r#"
        # Backup

        A backup keeps every topic,
        and a topic can be deleted.

        ## Restore a `deleted` topic

        See undo
        (chronik docs undo/a-topic),
        below, the format and
        https://a.example.

            # not a heading
            chronik backup restore <NAME>

        ### Options

        1. Run
           `chronik backup list --json`
           on a machine that can read
           the bucket.
           - A nested item.
        2. Wait.

        ## Stores

        - Store: S3
          URL:
            `s3://a-bucket/with-a-prefix`
    "#]]
    .assert_eq(&narrow);
    let has_styles = true;
    let wide = text(
        BACKUP,
        Some("backup"),
        Layout {
            width: 80,
            has_styles,
        },
    );
    assert!(
        wide.contains("\x1b[1m## Stores\x1b[0m\n\nStore  URL\nS3     `s3:"),
        "{wide}"
    );
}

#[test]
fn a_part_of_a_page_names_its_command_and_the_page_in_its_links() {
    let section = &MANUAL.search("deleted topic")[0];
    assert_eq!(section.command().unwrap(), "chronik backup restore <NAME>");
    let layout = Layout {
        width: 200,
        has_styles: false,
    };
    let part = text(section.body, Some(section.page), layout);
    assert!(
        part.contains("below (chronik docs backup/stores)"),
        "{part}"
    );
}

#[test]
fn html_has_anchors_and_only_links_that_the_console_can_follow() {
    let (start, _) = BACKUP.split_once("### Options").unwrap();
    expect![[r##"
        <h1 id="backup">Backup</h1>
        <p>A backup keeps every topic, and a topic can be deleted.</p>
        <h2 id="restore-a-deleted-topic">Restore a <code>deleted</code> topic</h2>
        <p>See <a href="#/manual/undo/a-topic">undo</a>, <a href="#/manual/backup/stores">below</a>, the format and <a href="https://a.example">https://a.example</a>.</p>
        <pre><code class="language-sh"># not a heading
        chronik backup restore &lt;NAME&gt;
        </code></pre>
    "##]].assert_eq(&html("backup", start));
}
