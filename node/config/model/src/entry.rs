//! What the model stores for each entity. A large configuration has hundreds of thousands of entries, so an entry holds only
//! what cannot be derived from the entity's typed form.

use crate::{
    entities::Kept,
    references::{Link, references},
};
use troop_entities::{Typed, Unreadable};
use troop_schema::{Descriptor, Descriptors, mentions_vault};

/// The entity types whose JSON the model never keeps, because no reader needs it and it is large or secret.
const WITHOUT_JSON: [&str; 3] = ["certificates", "ca_certificates", "vaults"];

pub(crate) struct Entry {
    pub(crate) kept: Kept,
    /// Whether the entity could be read whole. If not, `kept` has only what could be salvaged.
    pub(crate) is_whole: bool,
    pub(crate) modified: u64,
    rare: Option<Box<Rare>>,
}

#[derive(Default)]
struct Rare {
    /// The name and the links of an entity whose typed form is not kept.
    name: Option<Box<str>>,
    links: Vec<Link>,
    /// The entity as JSON text, if it mentions a vault. Only the schema can tell in which fields that is a reference.
    with_vault: Option<Box<[u8]>>,
}

impl Entry {
    pub(crate) fn new(
        entity: &str,
        (json, read): (&[u8], &Result<Typed, Unreadable>),
        descriptors: &Descriptors,
        modified: u64,
    ) -> Self {
        let typed = read.as_ref().unwrap_or_else(|unreadable| &unreadable.salvaged);
        let kept = Kept::of(entity, typed, descriptors);
        let mut rare = matches!(kept, Kept::Listener(_) | Kept::Other).then(|| Rare {
            name: match typed {
                Typed::Other(vault) if entity == "vaults" => vault["prefix"].as_str().map(Box::from),
                _ => typed.name().map(Box::from),
            },
            links: links(entity, typed, Descriptor::default()),
            with_vault: None,
        });
        if !WITHOUT_JSON.contains(&entity) && mentions_vault(json) {
            rare.get_or_insert_default().with_vault = Some(json.into());
        }
        Entry {
            kept,
            is_whole: read.is_ok(),
            modified,
            rare: rare.map(Box::new),
        }
    }

    /// Returns the name by which other entities can refer to this one.
    pub(crate) fn name(&self) -> Option<&str> {
        match &self.kept {
            Kept::Route(route) => route.name.as_deref(),
            Kept::Service(service) => service.name.as_deref(),
            Kept::Upstream(upstream) => Some(&upstream.name),
            Kept::Plugin(_) | Kept::Target(_) => None,
            Kept::Listener(_) | Kept::Other => self.rare.as_ref()?.name.as_deref(),
        }
    }

    /// Returns the names and ids that the entity refers to.
    pub(crate) fn links(&self, entity: &str) -> Vec<Link> {
        let descriptor = match &self.kept {
            Kept::Plugin(plugin) => *plugin.descriptor,
            _ => Descriptor::default(),
        };
        match self.kept.typed() {
            Some(typed) => links(entity, &typed, descriptor),
            None => self
                .rare
                .as_ref()
                .map(|rare| rare.links.clone())
                .unwrap_or_default(),
        }
    }

    pub(crate) fn json_with_vault(&self) -> Option<&[u8]> {
        self.rare.as_ref()?.with_vault.as_deref()
    }
}

fn links(entity: &str, typed: &Typed, plugin: Descriptor) -> Vec<Link> {
    let references = references(entity, typed, plugin).into_iter();
    references
        .map(|reference| Link::to(reference.entity, &reference.name))
        .collect()
}
