//! What one run of a translation sees. Everything that it reads is recorded, also that something is missing.

use super::{
    claims::{Turn, subject},
    core_kinds::Service,
    object::{Key, Object, ObjectRef, Resource},
    options::Options,
    ports::Ports,
    resources::{Input, Parsed, Resources},
};
use std::{cell::RefCell, collections::HashMap};
use troop_schema::Registry;
use uuid::Uuid;

/// How often translations have called `Output::count` with each name.
pub type Counts = HashMap<String, usize>;

#[derive(Debug, Default)]
pub struct Reads {
    pub inputs: Vec<Input>,
    /// Objects of kinds that are read on demand.
    pub on_demand: Vec<ObjectRef>,
    /// The content of one of them is not fetched yet, so the result of the run does not count.
    pub is_incomplete: bool,
    /// The listeners whose ports were asked for.
    pub ports: Vec<Uuid>,
}

pub struct View<'a> {
    resources: &'a Resources,
    options: &'a Options,
    registry: &'a Registry,
    counts: &'a Counts,
    ports: RefCell<&'a mut Ports>,
    reads: RefCell<Reads>,
}

impl<'a> View<'a> {
    pub fn new(
        resources: &'a Resources,
        options: &'a Options,
        registry: &'a Registry,
        counts: &'a Counts,
        ports: &'a mut Ports,
    ) -> Self {
        View {
            resources,
            options,
            registry,
            counts,
            ports: RefCell::new(ports),
            reads: RefCell::default(),
        }
    }

    pub fn options(&self) -> &'a Options {
        self.options
    }

    /// The schemas, which change when a plugin is uploaded.
    pub fn registry(&self) -> &'a Registry {
        self.read(Input::schemas());
        self.registry
    }

    /// The namespace is ignored if the kind has none.
    pub fn get<T: Resource>(&self, namespace: &str, name: &str) -> Option<&'a Object<T>> {
        self.parsed::<T>(namespace, name)?.object()
    }

    /// Why [`View::get`] does not return an object that exists.
    pub fn unreadable<T: Resource>(&self, namespace: &str, name: &str) -> Option<&'a str> {
        self.parsed::<T>(namespace, name)?.error()
    }

    /// By namespace and name. Any change of the kind repeats the translation.
    pub fn all<T: Resource>(&self) -> Vec<&'a Object<T>> {
        self.listed(None)
    }

    /// By name.
    pub fn in_namespace<T: Resource>(&self, namespace: &str) -> Vec<&'a Object<T>> {
        self.listed(Some(namespace))
    }

    /// The objects that [`Resource::index`] gave this key, the oldest first. A change of any of them repeats the
    /// translation.
    pub fn indexed<T: Resource>(&self, index: &str, key: &str) -> Vec<&'a Object<T>> {
        self.read(Input::indexed(T::KIND, index, key));
        let members = self.resources.indexed(T::KIND, index, key);
        members.filter_map(Parsed::object).collect()
    }

    /// The objects of served classes that claim this key, by their [`Turn`]. A change of any of them repeats the
    /// translation.
    pub fn claimants<T: Resource>(&self, index: &str, key: &str) -> Vec<&'a Object<T>> {
        let subject = subject(T::KIND, index, key);
        self.read(Input::claimants(subject));
        let resources = self.resources;
        let keys = resources.claims.queue(subject);
        keys.filter_map(|key| resources.get(T::KIND, key)?.object())
            .collect()
    }

    /// The first of [`View::claimants`]. Changes of the others do not repeat the translation.
    pub fn holder<T: Resource>(&self, index: &str, key: &str) -> Option<&'a Object<T>> {
        let subject = subject(T::KIND, index, key);
        self.read(Input::holder(subject));
        let first = self.resources.claims.queue(subject).next()?;
        self.resources.get(T::KIND, first)?.object()
    }

    /// Since when the object claims this key; after all others if it does not. That changes only with the object or
    /// with the served classes, which the caller has read.
    pub fn turn<T: Resource>(&self, object: &Object<T>, index: &str, key: &str) -> Turn {
        self.resources
            .claims
            .turn(T::KIND, object.meta.key(), subject(T::KIND, index, key))
    }

    /// The first of [`View::indexed`], without a walk through the others.
    pub fn first_indexed<T: Resource>(&self, index: &str, key: &str) -> Option<&'a Object<T>> {
        self.read(Input::indexed(T::KIND, index, key));
        self.resources.indexed(T::KIND, index, key).next()?.object()
    }

    /// How often all translations have counted this name.
    pub fn count(&self, name: &str) -> usize {
        self.read(Input::count(name));
        self.counts.get(name).copied().unwrap_or_default()
    }

    /// The Service in front of the nodes.
    pub fn own_service(&self) -> Option<&'a Object<Service>> {
        let key = self.options.service.as_ref()?;
        self.get(&key.namespace, &key.name)
    }

    /// Makes [`View::port`], which must follow, choose this port if it has the choice.
    pub fn prefer_port(&self, listeners: &[Uuid], port: u16) {
        self.ports.borrow_mut().prefer(listeners, port);
    }

    /// The port on the nodes for the `listeners` entities of these ids, which share it. `None` if all are taken.
    pub fn port(&self, listeners: &[Uuid]) -> Option<u16> {
        let port = self.ports.borrow_mut().of(listeners);
        match port {
            Some(_) => self.reads.borrow_mut().ports.extend(listeners),
            None => self.read(Input::free_port()),
        }
        port
    }

    pub fn into_reads(self) -> Reads {
        let mut reads = self.reads.into_inner();
        reads.inputs.sort_unstable();
        reads.inputs.dedup();
        reads.inputs.shrink_to_fit();
        reads
    }

    fn parsed<T: Resource>(&self, namespace: &str, name: &str) -> Option<&'a Parsed> {
        let key = Key::new(if T::KIND.is_namespaced { namespace } else { "" }, name);
        self.read(Input::object(T::KIND, &key));
        let parsed = self.resources.get(T::KIND, &key)?;
        if T::KIND.is_on_demand {
            let mut reads = self.reads.borrow_mut();
            reads.is_incomplete |= !parsed.is_fetched();
            reads.on_demand.push(ObjectRef { kind: T::KIND, key });
        }
        Some(parsed)
    }

    fn listed<T: Resource>(&self, namespace: Option<&str>) -> Vec<&'a Object<T>> {
        assert!(
            !T::KIND.is_on_demand,
            "invariant: {} is read by name",
            T::KIND.name
        );
        self.read(Input::all(T::KIND, namespace));
        let all = self.resources.all(T::KIND, namespace);
        all.into_iter().filter_map(Parsed::object).collect()
    }

    fn read(&self, input: Input) {
        self.reads.borrow_mut().inputs.push(input);
    }
}
