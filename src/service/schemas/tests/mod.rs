//! Tests the schema index.

use std::cell::Cell;

use bytes::Bytes;
use llm_config_domain::{
    BootstrapCluster, Command, DeleteSchema, JsonValue, MemoryStore, Operation, Order, Overlay,
    PutSchema, Visit, apply,
};

use super::*;

const REFERENCING: &str = r#"{"x-entry":"model/"}"#;

/// A store that counts the records that are read.
#[derive(Clone, Default)]
struct Store {
    records: MemoryStore,
    reads: Cell<usize>,
}

impl Reader for Store {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.reads.update(|reads| reads + 1);
        self.records.get(key)
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        order: Order,
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        self.records.scan(from, to, order, &mut |key, value| {
            self.reads.update(|reads| reads + 1);
            visit(key, value)
        })
    }
}

impl Store {
    fn bootstrapped() -> Self {
        let mut store = Self::default();
        let cluster = BootstrapCluster { cluster_id: "test".into(), history_limit: 10 };
        store.apply(Operation::BootstrapCluster(cluster));
        store
    }

    fn apply(&mut self, operation: Operation) -> Vec<Op> {
        let mut overlay = Overlay::new(&*self);
        apply(&mut overlay, 0, &Command::new("ada", operation)).unwrap().0.result.unwrap();
        let writes = overlay.into_writes();
        self.records.apply_writes(writes.clone());
        let ops = writes.into_iter().map(|(key, value)| match value {
            Some(value) => Op::Put(key.into(), value),
            None => Op::Delete(key.into()),
        });
        ops.collect()
    }

    fn put(&mut self, number: usize, schema: &str) -> Vec<Op> {
        self.apply(Operation::PutSchema(PutSchema {
            namespace: tenant(number),
            key: key(),
            schema: JsonValue::parse(schema.as_bytes()).unwrap(),
            expected_version: None,
            comment: String::new(),
        }))
    }

    fn schema(&self, number: usize) -> Schema {
        schemas::get(self, &tenant(number), &key()).unwrap().unwrap()
    }
}

fn tenant(number: usize) -> Namespace {
    Namespace::parse(&format!("tenants/{number}")).unwrap()
}

fn key() -> Key {
    Key::parse("router").unwrap()
}

#[test]
fn one_more_schema_reads_a_fixed_number_of_records() {
    let reads = |count| {
        let (mut store, schemas) = (Store::bootstrapped(), Schemas::default());
        for number in 0..count {
            store.put(number, "true");
        }
        schemas.reload(&store, None);
        let compiled = schemas.contract(&store.schema(0)).unwrap();
        store.reads.set(0);
        let changed = store.put(count, "true");
        schemas.reload(&store, Some(&changed));
        assert!(schemas.may_govern(&tenant(count), &key()).unwrap());
        assert!(Arc::ptr_eq(&compiled, &schemas.contract(&store.schema(count)).unwrap()));
        store.reads.get()
    };
    assert_eq!(reads(10), reads(100));
}

#[test]
fn index_follows_replacement_and_deletion() {
    let (mut store, schemas) = (Store::bootstrapped(), Schemas::default());
    for (schema, referencing) in [(REFERENCING, 1), ("true", 0), (REFERENCING, 1)] {
        let changed = store.put(1, schema);
        schemas.reload(&store, Some(&changed));
        assert_eq!(schemas.naming(&tenant(1)).unwrap().len(), referencing);
    }
    let changed = store.apply(Operation::DeleteSchema(DeleteSchema {
        namespace: tenant(1),
        key: key(),
        expected_version: None,
        comment: String::new(),
    }));
    schemas.reload(&store, Some(&changed));
    assert!(!schemas.may_govern(&tenant(1), &key()).unwrap());
    assert!(schemas.naming(&tenant(1)).unwrap().is_empty());
}

#[test]
fn ignores_an_older_view_but_loads_a_snapshot() {
    let (mut store, schemas) = (Store::bootstrapped(), Schemas::default());
    let is_indexed = |number| schemas.may_govern(&tenant(number), &key()).unwrap();
    store.put(1, "true");
    let older = store.clone();
    let changed = store.put(2, "true");
    schemas.reload(&store, Some(&changed));
    schemas.reload(&older, None);
    assert!(is_indexed(1) && is_indexed(2));
    store.put(3, "true");
    schemas.reload(&store, None);
    assert!(is_indexed(3));
}
