//! `GET /troop/records` streams the stored entities of one revision as JSON lines. The first line is a [`RecordsHead`],
//! and each further line is an entity, such as `["services", {…}]`. `POST` streams only those that matter for
//! a file with select tags.

mod selection;

use self::selection::Selector;
use crate::{
    access::Needs,
    context::ApiContext,
    custom::{
        row::{Content, EndpointDef, Parameter, handler},
        usage::option,
    },
    endpoint::ApiRequest,
    error::{ApiError, ApiResult},
    json_lines::{self, JsonLines},
};
use http::{Method, StatusCode, header::USER_AGENT};
use serde::Deserialize as _;
use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
};
use troop_api_types::{
    COMMAND_USER_AGENT, FEATURE_LEVEL_HEADER,
    changes::{RecordsHead, RecordsQuery},
};
use troop_catalog::{Catalog, PluginCode, parent_id};
use troop_schema::{
    CALLER_BLOCKS, Entity, KEPT_FINGERPRINT, Record,
    former_tags::{self, FormerTag},
    managed::{self, is_managed},
};
use troop_stdx::clock::now_ms;
use troop_store::{Key, ReadView, read, scan_all};
use troop_writer::guards::{PendingChange, StoredGuard};
use uuid::Uuid;

pub(super) const ENDPOINTS: &[EndpointDef] = &[EndpointDef::get(
    "/troop/records",
    Needs::AnyRole,
    handler!(records),
)
.summary("All entities as they are stored, at one revision")
.parameters(&[
    Parameter::text(
        "expiry",
        "With `1`, an entity with a `ttl` also has its time of expiry, `expires_at_ms`.",
    ),
    Parameter::text("blocks", "With `1`, the blocks of callers are included."),
    Parameter::text(
        "skip_consumers",
        "With `1`, consumers and their credentials are left out, unless another entity refers to them.",
    ),
    Parameter::text("head_only", "With `1`, only the first line is sent."),
    Parameter::text(
        "former_consumers_after",
        "The `former_consumers_next` of a first line, whose list of deleted consumers is to be continued.",
    ),
    Parameter::text(
        "with_rollout",
        "A pending roll-out of the first line's `rollouts`: the entities as its commit would leave them.",
    ),
])
.responds(200, Content::Text("application/x-ndjson"))
.errors(&[409]),
EndpointDef::post("/troop/records", Needs::AnyRole, handler!(records))
.summary("The stored entities that matter for a file with select tags").responds(200, Content::Text("application/x-ndjson")).errors(&[409]),
];

/// The most deleted consumers in one first line, where each takes 80 bytes. Commands of release 0.6.0 read no further page.
const FORMER_CONSUMERS_MAX: usize = 200_000;

#[derive(Clone, Copy)]
struct Wanted {
    expiry: bool,
    blocks: bool,
    consumers: bool,
    former_consumers_after: Option<Uuid>,
    /// Whether the reader is a command of release 0.6.0, which refuses the fields that troop has since set by itself.
    is_for_0_6_0: bool,
}

impl Wanted {
    fn add(self, lines: &mut JsonLines, entity: &str, record: &Record) -> Result<(), ApiError> {
        if !self.is_for_0_6_0 {
            return lines.add(&(entity, record));
        }
        let mut record = former_tags::with_tag(entity, record);
        if record.contains_key(KEPT_FINGERPRINT) {
            record.to_mut().remove(KEPT_FINGERPRINT);
        }
        lines.add(&(entity, record))
    }
}

async fn records(api: &ApiContext, request: &ApiRequest) -> ApiResult {
    let wanted = Wanted {
        expiry: request.query.is_on("expiry"),
        blocks: request.query.is_on("blocks"),
        consumers: !request.query.is_on("skip_consumers"),
        former_consumers_after: option(request, "former_consumers_after", "an id", |text| {
            text.parse().ok()
        })?,
        is_for_0_6_0: request
            .headers
            .get(USER_AGENT)
            .is_some_and(|agent| agent == COMMAND_USER_AGENT)
            && !request.headers.contains_key(FEATURE_LEVEL_HEADER),
    };
    let is_head_only = request.query.is_on("head_only");
    let query = (request.method == Method::POST).then(|| RecordsQuery::deserialize(request.payload.fields()));
    // The parser's message is dropped, because it may quote a key.
    let query = query
        .transpose()
        .map_err(|_| ApiError::bad("expected an object with select_tags, names or routes"))?;
    let permit = tokio::time::timeout(
        api.options.read_timeout,
        Arc::clone(&api.downloads).acquire_owned(),
    )
    .await;
    let permit = permit.map_err(|_| {
        ApiError::other(
            StatusCode::TOO_MANY_REQUESTS,
            "too many clients are downloading the configuration from this node; try again",
        )
    })?;
    api.ready_to_read(request).await?;
    let (api, rollout) = (api.clone(), request.query.get("with_rollout").map(str::to_owned));
    json_lines::respond(move |lines| {
        let _permit = permit;
        let mut write = |whole: &dyn ReadView| {
            api.as_role_sees(whole, |view| match &query {
                _ if is_head_only => lines.add(&RecordsHead {
                    is_selection: true,
                    ..head(&api, view, wanted)?
                }),
                Some(query) => write_selected(&api, view, (query, wanted), lines),
                None => write_all(&api, view, wanted, lines),
            })
        };
        read(&*api.whole_store, |view| {
            let Some(rollout) = rollout else {
                return write(view);
            };
            let mut rollouts = StoredGuard::rollouts(view)?.into_iter();
            let guard = rollouts.find(|guard| guard.revision.to_string() == rollout);
            let ended = || ApiError::other(StatusCode::CONFLICT, "this roll-out is not pending");
            write(&PendingChange::read(view, &guard.ok_or_else(ended)?)?.over(view))
        })
    })
    .await
}

fn head(api: &ApiContext, view: &dyn ReadView, wanted: Wanted) -> Result<RecordsHead, ApiError> {
    let mut plugins = api.node_info.installed_plugins();
    for stored in PluginCode::all(view)? {
        let code = PluginCode::read(&stored.bytes)?;
        plugins.insert(code.name, code.files);
    }
    let (former_consumers, former_consumers_next) = if wanted.consumers {
        troop_catalog::former_consumers::page(view, wanted.former_consumers_after, FORMER_CONSUMERS_MAX)?
    } else {
        Default::default()
    };
    Ok(RecordsHead {
        revision: view.revision().get(),
        router_flavor: api.registry().flavor().as_str().to_owned(),
        plugins,
        omits_kubernetes: troop_writer::managed::has_controller(view)?,
        is_selection: false,
        counted: None,
        omits_consumers: !wanted.consumers,
        former_consumers,
        former_consumers_next,
        limited_by_role: api.role.limits().is_some_and(|rights| !rights.all),
        rollouts: StoredGuard::rollouts(view)?
            .iter()
            .map(|guard| guard.revision.get())
            .collect(),
    })
}

fn write_selected(
    api: &ApiContext,
    view: &dyn ReadView,
    (query, wanted): (&RecordsQuery, Wanted),
    lines: &mut JsonLines,
) -> Result<(), ApiError> {
    let (mut head, registry) = (
        RecordsHead {
            is_selection: true,
            ..head(api, view, wanted)?
        },
        api.registry(),
    );
    head.counted = query
        .count_up_to
        .map(|limit| count(api, view, head.omits_kubernetes, limit))
        .transpose()?;
    lines.add(&head)?;
    let mut skipped = HashSet::from_iter((!wanted.blocks).then_some(CALLER_BLOCKS));
    if !wanted.consumers {
        skipped.extend(troop_declarative::types_of_consumers_alone(registry));
    }
    let selector = Selector {
        view,
        registry,
        model: &api.current_model()?,
        query,
        skipped: &skipped,
    };
    for (name, id) in selector.select()? {
        Catalog::try_each(
            view,
            (api.catalog.entity(name)?, Some(id)),
            now_ms(),
            wanted.expiry,
            &mut |_, record| {
                if head.omits_kubernetes && is_managed(name, &record) {
                    Ok(())
                } else {
                    wanted.add(lines, name, &record)
                }
            },
        )?;
    }
    Ok(())
}

/// Counts the entities of the cluster, up to `limit`.
fn count(
    api: &ApiContext,
    view: &dyn ReadView,
    omits_kubernetes: bool,
    limit: usize,
) -> Result<usize, ApiError> {
    let mut count = 0;
    for entity in api.registry().entities() {
        for row in scan_all(view, &Key::record(entity.name(), &[]), limit.clamp(1, 512)) {
            if count == limit {
                return Ok(count);
            }
            let id = row?.0.as_record().and_then(|(_, id)| Uuid::from_slice(id).ok());
            count += usize::from(!(omits_kubernetes && id.is_some_and(managed::is_id)));
        }
    }
    Ok(count)
}

fn write_all(
    api: &ApiContext,
    view: &dyn ReadView,
    wanted: Wanted,
    lines: &mut JsonLines,
) -> Result<(), ApiError> {
    let (head, registry, now_ms) = (head(api, view, wanted)?, api.registry(), now_ms());
    lines.add(&head)?;
    let mut skipped = Skipped::default();
    if !wanted.consumers {
        skipped.types = troop_declarative::types_of_consumers_alone(registry);
    }
    let write = |entity: &Entity, record: Record, skipped: &mut Skipped, lines: &mut JsonLines| {
        if head.omits_kubernetes && is_managed(entity.name(), &record) {
            return Ok(());
        }
        skipped.note_parents(entity, &record);
        wanted.add(lines, entity.name(), &record)
    };
    for entity in registry
        .entities()
        .filter(|entity| wanted.blocks || entity.name() != CALLER_BLOCKS)
    {
        if skipped.types.contains(entity.name()) {
            continue;
        }
        let may_refer_to_skipped = entity
            .foreigns()
            .any(|foreign| skipped.types.contains(foreign.reference));
        let may_differ =
            wanted.is_for_0_6_0 && (entity.hashes() || FormerTag::of_entity(entity.name()).is_some());
        if !entity.has_ttl() && !head.omits_kubernetes && !may_refer_to_skipped && !may_differ {
            Catalog::each_json(view, entity, |json| {
                lines.add_text(&[b"[\"", entity.name().as_bytes(), b"\",", json, b"]"])
            })?;
        } else {
            Catalog::try_each(view, (entity, None), now_ms, wanted.expiry, &mut |_, record| {
                write(entity, record, &mut skipped, lines)
            })?;
        }
    }
    while let Some((name, id)) = skipped.due.pop() {
        if let Some(entity) = registry.entity(name) {
            Catalog::try_each(
                view,
                (entity, Some(id)),
                now_ms,
                wanted.expiry,
                &mut |_, record| write(entity, record, &mut skipped, lines),
            )?;
        }
    }
    Ok(())
}

/// The entity types that are left out, and those of their entities that are sent anyway, so that no reference dangles.
#[derive(Default)]
struct Skipped {
    types: HashSet<&'static str>,
    referred_to: BTreeSet<(&'static str, Uuid)>,
    /// Those of `referred_to` that have not been sent yet.
    due: Vec<(&'static str, Uuid)>,
}

impl Skipped {
    fn note_parents(&mut self, entity: &Entity, record: &Record) {
        let foreigns = entity
            .foreigns()
            .filter(|foreign| self.types.contains(foreign.reference));
        let parents =
            foreigns.filter_map(|foreign| Some((foreign.reference, parent_id(record, foreign.field)?)));
        self.due
            .extend(parents.filter(|parent| self.referred_to.insert(*parent)));
    }
}
