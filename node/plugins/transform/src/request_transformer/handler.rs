//! Changes path, method, headers, body and query, in this order.

use super::{
    advanced_body::AdvancedBody,
    body,
    fields::HeaderChanges,
    template::{Owner, RequestValues, Template, split_query},
};
use http::{HeaderName, HeaderValue, Method};
use percent_encoding::percent_encode;
use std::cell::RefCell;
use troop_plugin_api::{
    AccessResult, Action, Edits, Exchange, Handler, Misconfigured, Phases, PluginError, Scripts, Setup,
};
use troop_plugins_shared::{
    config::{Config, wrong},
    edits::Changes,
    forwarded_request::NOT_IN_PATHS,
    stop::{self, Stop},
};
use troop_web::{Arguments, query::NOT_IN_QUERIES};

pub(crate) struct Transformer {
    path: Option<Template>,
    /// Arguments that are configured together with the path.
    path_query: Option<Template>,
    method: Option<Method>,
    headers: Changes<Template>,
    /// The names in `headers`.
    header_names: Vec<HeaderName>,
    /// Headers that are renamed to another case, for services that mind it.
    spellings: Vec<String>,
    body: Changes<Template>,
    query: Changes<Template>,
    /// Takes the place of `body`.
    advanced_body: Option<AdvancedBody>,
}

/// What is left to do after the path, the method and the headers.
struct Rest {
    /// The arguments of the path.
    path_query: Option<String>,
    /// Changes of headers that templates must not see. Kong: all templates get the headers that the first one got.
    held_back: Option<Edits>,
}

impl Transformer {
    pub fn configure(
        plugin: &'static str,
        setup: &Setup<'_>,
        scripts: &dyn Scripts,
    ) -> Result<Self, Misconfigured> {
        let (config, instance) = (setup.config, setup.id);
        let owner = Owner {
            scripts,
            plugin,
            instance,
        };
        let template = |text: &str| Template::new(text, owner);
        let changes = |kind| Changes::configure(config, kind, |_, text, _| Ok(template(text)));
        let headers = changes("headers")?;
        let header_names = headers.names().map(HeaderName::try_from);
        let header_names = header_names.collect::<Result<_, _>>();
        let path = config
            .get("replace")
            .and_then(|replace| replace.get("uri")?.as_str());
        let (path, path_query) = path.map(split_query).unzip();
        let method = Config(config).get("http_method").and_then(|m| m.as_str());
        Ok(Transformer {
            path: path.map(template),
            path_query: path_query.flatten().map(template),
            method: method
                .map(|name| name.parse().map_err(|_| wrong("http_method", "not a method")))
                .transpose()?,
            spellings: headers.respelled().cloned().collect(),
            headers,
            header_names: header_names.map_err(|_| wrong("headers", "not a header name"))?,
            body: changes("body")?,
            query: changes("querystring")?,
            advanced_body: None,
        })
    }

    /// With the fields that `request-transformer-advanced` has for the body.
    pub fn configure_advanced(
        plugin: &'static str,
        setup: &Setup<'_>,
        scripts: &dyn Scripts,
    ) -> Result<Self, Misconfigured> {
        let owner = Owner {
            scripts,
            plugin,
            instance: setup.id,
        };
        Ok(Transformer {
            advanced_body: AdvancedBody::configure(setup.config, owner)?,
            ..Transformer::configure(plugin, setup, scripts)?
        })
    }

    /// The headers and query arguments that it changes.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let headers = self.header_names.iter().map(HeaderName::as_str);
        headers.chain(self.query.names())
    }

    /// Changes path, method and headers, which do not need the body.
    fn change(&self, values: &mut RequestValues<'_, '_>) -> Result<Rest, PluginError> {
        let path = self.path.as_ref().map(|template| path(template, values));
        let path = path.transpose()?;
        let path_query = self.path_query.as_ref().map(|template| template.render(values));
        let path_query = path_query.transpose()?;
        let (edits, host) = self.changed_headers(values)?;
        let request = &mut values.exchange.request;
        let mut held_back = None;
        match values.has_read_headers {
            true => held_back = Some(edits),
            false => request.change_headers(edits),
        }
        if !self.spellings.is_empty() {
            request
                .edits_mut()
                .upstream_mut()
                .spellings
                .extend_from_slice(&self.spellings);
        }
        if let Some(path) = path {
            request.set_path(path);
        }
        if let Some(method) = &self.method {
            request.set_method(method.clone());
        }
        if let Some(host) = host {
            request.set_host(host);
        }
        let path_query = path_query.map(|query| percent_encode(&query, NOT_IN_QUERIES).to_string());
        Ok(Rest {
            path_query,
            held_back,
        })
    }

    fn finish(
        &self,
        values: &mut RequestValues<'_, '_>,
        from_body: Option<Arguments>,
        rest: Rest,
    ) -> Result<Action, PluginError> {
        self.change_query(values, from_body, rest.path_query)?;
        if let Some(edits) = rest.held_back {
            values.exchange.request.change_headers(edits);
        }
        Ok(Action::Continue)
    }

    /// Header edits, and a new `Host`.
    fn changed_headers(
        &self,
        values: &mut RequestValues<'_, '_>,
    ) -> Result<(Edits, Option<HeaderValue>), PluginError> {
        // Templates in Lua need the whole request, in between.
        let values = RefCell::new(values);
        let read = |name: &str, visit: &mut dyn FnMut(&[u8])| {
            values.borrow().exchange.request.each_header(name, visit);
        };
        let mut fields = HeaderChanges::of(&read, &self.header_names);
        self.headers
            .apply(&mut fields, |template| template.render(&mut values.borrow_mut()))?;
        fields.finish()
    }

    fn change_query(
        &self,
        values: &mut RequestValues<'_, '_>,
        from_body: Option<Arguments>,
        path_query: Option<String>,
    ) -> Result<(), PluginError> {
        if self.query.is_empty() && from_body.is_none() && path_query.is_none() {
            return Ok(());
        }
        let mut arguments = Arguments::read(values.exchange.request.query().as_bytes());
        arguments.merge(from_body.unwrap_or_default());
        self.query
            .apply(&mut arguments, |template| template.render(values))?;
        let parts = [path_query.unwrap_or_default(), arguments.write_query()];
        let parts: Vec<String> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        values.exchange.request.set_query(parts.join("&"));
        Ok(())
    }

    /// Kong: if the new method has no body, a web form is also added to the query.
    fn moves_form(&self) -> bool {
        matches!(self.method, Some(Method::GET | Method::HEAD | Method::TRACE))
    }

    async fn run(&self, exchange: &mut Exchange<'_>) -> Result<Action, Stop> {
        let mut values = RequestValues::of(exchange);
        let rest = self.change(&mut values)?;
        let request = &mut values.exchange.request;
        let content_type = {
            let head = request.edited();
            let content_type = match &rest.held_back {
                Some(edits) => edits.first(&head, "content-type"),
                None => request.first_header("content-type"),
            };
            String::from_utf8_lossy(content_type.unwrap_or_default()).into_owned()
        };
        let is_read = match &self.advanced_body {
            Some(advanced) => advanced.reads(&content_type),
            None => body::is_known(&content_type),
        };
        if !is_read {
            return Ok(self.finish(&mut values, None, rest)?);
        }
        let raw = stop::read_body(values.exchange).await?;
        let changed = match &self.advanced_body {
            Some(advanced) => advanced.changed(&content_type, &raw, &mut values)?,
            None if self.body.is_empty() => None,
            None => body::changed(&content_type, &raw, |target| {
                self.body.apply(target, |template| template.render(&mut values))
            })?,
        };
        // What the advanced plugin does not allow in the form must not get into the query.
        let form = changed.as_ref().filter(|_| self.advanced_body.is_some());
        let moved = self
            .moves_form()
            .then(|| body::form_arguments(&content_type, form.unwrap_or(&raw)))
            .flatten();
        if let Some(changed) = changed {
            values.exchange.request.body().replace(changed);
        }
        Ok(self.finish(&mut values, moved, rest)?)
    }
}

fn path(template: &Template, values: &mut RequestValues<'_, '_>) -> Result<String, PluginError> {
    let path = template.render(values)?;
    if !path.starts_with(b"/") {
        return Err(PluginError::new("the upstream path must begin with a slash"));
    }
    Ok(percent_encode(&path, NOT_IN_PATHS).to_string())
}

impl Handler for Transformer {
    fn phases(&self) -> Phases {
        Phases::ACCESS
    }

    fn access<'a>(&'a self, exchange: &'a mut Exchange<'_>) -> AccessResult<'a> {
        if !self.body.is_empty() || self.moves_form() || self.advanced_body.is_some() {
            return AccessResult::later(async move { stop::finish(self.run(exchange).await) });
        }
        let mut values = RequestValues::of(exchange);
        let rest = self.change(&mut values);
        AccessResult::Done(rest.and_then(|rest| self.finish(&mut values, None, rest)))
    }
}

#[cfg(test)]
mod tests;
