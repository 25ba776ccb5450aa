//! Lists: order, offsets, parents, tags.

use crate::{
    read_counter::ReadCounter,
    test_catalog::{TestCatalog, error_body, id, reference},
};
use serde_json::{Value, json};
use troop_catalog::{Page, PageQuery, Parent, TagFilter};

fn services(catalog: &TestCatalog, tags: &[&[&str]]) {
    for (at, tags) in tags.iter().enumerate() {
        let n = at as u32 + 1;
        let body = json!({"host": "h", "name": format!("s{n}"), "tags": tags});
        catalog.upsert("services", &id(n), body).unwrap();
    }
}

fn names(page: &Page, field: &str) -> Vec<Value> {
    page.data.iter().map(|record| record[field].clone()).collect()
}

fn of_size(size: usize) -> PageQuery {
    PageQuery {
        size,
        ..PageQuery::default()
    }
}

fn tagged(filter: &str) -> PageQuery {
    PageQuery {
        tags: Some(TagFilter::parse(filter.as_bytes()).unwrap()),
        ..PageQuery::default()
    }
}

/// All pages of a list, each followed by its offset.
fn all_pages(catalog: &TestCatalog, entity: &str, mut query: PageQuery, field: &str) -> Vec<Vec<Value>> {
    let mut pages = Vec::new();
    loop {
        let page = catalog.page(entity, &query);
        pages.push(names(&page, field));
        query.offset = page.offset;
        if query.offset.is_none() {
            return pages;
        }
    }
}

#[test]
fn pages_follow_the_order_of_ids() {
    let catalog = TestCatalog::new();
    services(&catalog, &[&[], &[], &[], &[]]);
    let pages = all_pages(&catalog, "services", of_size(2), "name");
    assert_eq!(pages, [[json!("s1"), json!("s2")], [json!("s3"), json!("s4")]]);
    assert_eq!(all_pages(&catalog, "services", of_size(3), "name").len(), 2);
    assert_eq!(catalog.page("routes", &of_size(1)), Page::default());
}

#[test]
fn a_page_of_large_records_is_shorter() {
    let catalog = TestCatalog::new();
    for n in 1..=22 {
        let service = json!({"host": "h", "path": format!("/{}", "x".repeat(400_000))});
        catalog.upsert("services", &id(n), service).unwrap();
    }
    let pages = all_pages(&catalog, "services", of_size(1_000), "id");
    assert_eq!(pages.iter().map(Vec::len).collect::<Vec<_>>(), [20, 2]);
    assert_eq!(pages.concat(), (1..=22).map(|n| json!(id(n))).collect::<Vec<_>>());
}

#[test]
fn an_offset_stays_valid_after_its_record_is_deleted() {
    let catalog = TestCatalog::new();
    services(&catalog, &[&[], &[], &[], &[]]);
    let mut query = of_size(2);
    query.offset = catalog.page("services", &query).offset;
    for name in ["s2", "s3"] {
        catalog.delete("services", name).unwrap();
    }
    let page = catalog.page("services", &query);
    assert_eq!((names(&page, "name"), page.offset), (vec![json!("s4")], None));
}

#[test]
fn a_bad_offset_is_refused() {
    let catalog = TestCatalog::new();
    let query = PageQuery {
        offset: Some("x".into()),
        ..PageQuery::default()
    };
    let page =
        catalog.with_view(|view, context| catalog.inner.page(view, "routes", &query, context.now_ms()));
    assert_eq!(
        error_body(page),
        json!({"code": 7, "name": "invalid offset", "message": "'x' is not a valid offset: bad base64 encoding"})
    );
}

#[test]
fn tags_are_combined() {
    let catalog = TestCatalog::new();
    services(&catalog, &[&["a"], &["b"], &["a", "b"], &[], &["b", "ab"]]);
    for (filter, expected) in [
        ("a", vec!["s1", "s3"]),
        ("a,b", vec!["s3"]),
        ("b,a", vec!["s3"]),
        ("a/b", vec!["s1", "s2", "s3", "s5"]),
        ("c", vec![]),
        ("a,c", vec![]),
        ("c/b", vec!["s2", "s3", "s5"]),
        ("ab,b", vec!["s5"]),
    ] {
        let page = catalog.page("services", &tagged(filter));
        assert_eq!(names(&page, "name"), expected, "{filter}");
        let mut query = tagged(filter);
        query.size = 1;
        assert_eq!(
            all_pages(&catalog, "services", query, "name").concat(),
            expected,
            "{filter}"
        );
    }
}

#[test]
fn a_removed_tag_finds_nothing() {
    let catalog = TestCatalog::new();
    services(&catalog, &[&["a"]]);
    catalog.update("services", "s1", json!({"tags": ["b"]})).unwrap();
    assert!(catalog.page("services", &tagged("a")).data.is_empty());
    assert_eq!(catalog.page("services", &tagged("b")).data.len(), 1);
}

#[test]
fn a_page_of_all_tags_reads_no_records_without_any() {
    let catalog = TestCatalog::new();
    services(&catalog, &[&["a"]]);
    for n in 0..300 {
        let consumer = json!({"username": format!("c{n}")});
        catalog.insert("consumers", consumer).unwrap();
    }
    let (found, rows_read) = catalog.with_view(|view, context| {
        let counter = ReadCounter::new(view);
        let page = catalog.inner.tags(&counter, None, 100, None, context.now_ms());
        (page.unwrap().data.len(), counter.rows.get())
    });
    assert_eq!(found, 1);
    assert!(rows_read < 100, "{rows_read}");
}

/// Many are read in another way than few.
#[test]
fn all_tags_are_listed_in_the_order_of_their_records() {
    let tags = ["j", "b", "c", "d", "e", "f", "g", "h", "i", "a"];
    for count in [3, 110] {
        let catalog = TestCatalog::new();
        services(&catalog, &vec![&tags[..]; count]);
        let mut listed = Vec::new();
        let mut offset: Option<String> = None;
        loop {
            let page = catalog.with_view(|view, context| {
                let now_ms = context.now_ms();
                catalog.inner.tags(view, None, 64, offset.as_deref(), now_ms)
            });
            let page = page.unwrap();
            listed.extend(
                page.data
                    .iter()
                    .map(|row| (row["entity_id"].clone(), row["tag"].clone())),
            );
            offset = page.offset;
            if offset.is_none() {
                break;
            }
        }
        let ids = (1..=count).map(|n| id(n as u32));
        let expected: Vec<_> = ids
            .flat_map(|id| tags.map(|tag| (json!(id), json!(tag))))
            .collect();
        assert_eq!(listed, expected);
    }
}

#[test]
fn children_are_listed_below_their_parent() {
    let catalog = TestCatalog::new();
    services(&catalog, &[&[], &[]]);
    for (n, service) in [(1, 1), (2, 2), (3, 1), (4, 1)] {
        let body = json!({"paths": ["/"], "name": format!("r{n}"), "tags": ["x"], "service": reference(&id(service))});
        catalog.upsert("routes", &id(n), body).unwrap();
    }
    let below = |n: u32| PageQuery {
        size: 2,
        parent: Some(Parent {
            field: "service",
            id: id(n).parse().unwrap(),
        }),
        ..PageQuery::default()
    };
    let pages = all_pages(&catalog, "routes", below(1), "name");
    assert_eq!(pages, [vec![json!("r1"), json!("r3")], vec![json!("r4")]]);
    catalog
        .update("routes", "r3", json!({"service": {"name": "s2"}}))
        .unwrap();
    assert_eq!(
        all_pages(&catalog, "routes", below(2), "name"),
        [[json!("r2"), json!("r3")]]
    );
}

#[test]
fn targets_are_listed_newest_first() {
    let catalog = TestCatalog::new();
    catalog
        .insert("upstreams", json!({"name": "u", "id": id(1)}))
        .unwrap();
    for n in 0..4 {
        catalog.now_ms.set(catalog.now_ms.get() + 1);
        let body = json!({"target": format!("t{n}.test:80"), "upstream": reference(&id(1))});
        catalog.insert("targets", body).unwrap();
    }
    let query = PageQuery {
        size: 3,
        newest_first: true,
        parent: Some(Parent {
            field: "upstream",
            id: id(1).parse().unwrap(),
        }),
        ..PageQuery::default()
    };
    let pages = all_pages(&catalog, "targets", query, "target");
    assert_eq!(
        pages,
        [
            vec![json!("t3.test:80"), json!("t2.test:80"), json!("t1.test:80")],
            vec![json!("t0.test:80")]
        ]
    );
}
