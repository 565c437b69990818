//! `get`: prints or watches objects, as tables or in a structured format.

use apimachinery::jsonpath::Template;
use apimachinery::meta::ObjectExt;
use serde_json::{Value, json};

use crate::api::{AS_TABLE, Url};
use crate::error::Error;
use crate::follow::{WatchUpdateRef, follow};
use crate::manifests::Files;
use crate::output::table::{self, Aligner, Columns, Grid};
use crate::output::{DataFormat, Format, list_of, without_managed_fields};
use crate::selection::{self, FetchedObject, Filters, ObjectQuery, Selection};
use crate::session::{Failures, Session};

/// Flags of `get`.
#[derive(Clone, Debug, clap::Args)]
pub struct Get {
    /// TYPE, TYPE,TYPE, TYPE NAME… or TYPE/NAME…
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    filters: Filters,
    /// Output format: wide, name, json, yaml, jsonpath=…, custom-columns=…
    #[arg(short = 'o', long, value_name = "FORMAT")]
    output: Option<Format>,
    /// After the list, print changes as they happen
    #[arg(short = 'w', long)]
    watch: bool,
    /// Print changes only, without the list
    #[arg(long)]
    watch_only: bool,
    /// With --watch: print whether an object was added, modified or deleted
    #[arg(long)]
    output_watch_events: bool,
    /// Show all labels in the last column
    #[arg(long)]
    show_labels: bool,
    /// Show the kind before each name
    #[arg(long)]
    show_kind: bool,
    /// Show these labels, each in a column
    #[arg(short = 'L', long, value_name = "LABEL", value_delimiter = ',')]
    label_columns: Vec<String>,
    /// Print no headings
    #[arg(long)]
    no_headers: bool,
    /// Sort by the value at this path: .metadata.creationTimestamp
    #[arg(long, value_name = "PATH")]
    sort_by: Option<String>,
    /// Succeed even if the object does not exist
    #[arg(long)]
    ignore_not_found: bool,
    /// Print metadata.managedFields in json and yaml
    #[arg(long)]
    show_managed_fields: bool,
    /// Show this subresource: status, scale
    #[arg(long, value_name = "PART")]
    subresource: Option<String>,
    /// Print the raw response for this API path
    #[arg(long, value_name = "PATH", conflicts_with = "words")]
    raw: Option<String>,
}

impl Get {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        if let Some(path) = &self.raw {
            return session.print(session.api.get_text(&Url::new(path)).await?);
        }
        let selection = selection::select(session, &self.words, &self.files).await?;
        selection.forbid_names_with(&self.filters)?;
        if self.watch || self.watch_only {
            return self.watch(session, &selection).await;
        }
        match &self.output {
            None | Some(Format::Wide) => self.tables(session, &selection).await,
            Some(Format::Name) => self.names(session, &selection).await,
            Some(Format::Data(format)) if self.no_headers => {
                self.data(session, &selection, &format.clone().without_headings()).await
            }
            Some(Format::Data(format)) => self.data(session, &selection, format).await,
        }
    }

    fn url(&self, query: &ObjectQuery) -> Url {
        match (&self.subresource, &query.name) {
            (Some(part), Some(name)) => query.resource.subresource_url(&query.namespace, name, part),
            _ => query.url(&self.filters),
        }
    }

    fn columns(&self, query: &ObjectQuery, many_kinds: bool) -> Columns {
        Columns {
            wide: matches!(self.output, Some(Format::Wide)),
            namespace: self.filters.all_namespaces && query.resource.namespaced,
            labels: self.show_labels,
            label_columns: self.label_columns.clone(),
            kind: (self.show_kind || many_kinds).then(|| query.resource.type_name()),
        }
    }

    /// Prints one table per kind, separated by blank lines.
    async fn tables(&self, session: &Session, selection: &Selection) -> Result<(), Error> {
        let mut failures = Failures::default();
        let mut portions: Vec<(&ObjectQuery, Grid)> = Vec::new();
        for query in &selection.queries {
            let table = self.table(session, query).await;
            let Some(Some(table)) = failures.record(session, self.allow_not_found(table))? else { continue };
            let mut grid = grid_of(&table, &self.columns(query, selection.many_kinds));
            match portions.last_mut().filter(|(last, _)| last.resource == query.resource) {
                Some((_, rows)) => rows.rows.append(&mut grid.rows),
                None => portions.push((query, grid)),
            }
        }
        portions.retain(|(_, grid)| !grid.rows.is_empty());
        if portions.is_empty() && !failures.any() && !selection.has_names() && !self.ignore_not_found {
            self.report_no_resources(session, selection)?;
        }
        for (index, (_, grid)) in portions.into_iter().enumerate() {
            let mut lines = if self.no_headers { Vec::new() } else { vec![grid.headings] };
            lines.extend(grid.rows);
            let gap = if index > 0 { "\n" } else { "" };
            session.print(format!("{gap}{}", table::align(&lines)))?;
        }
        failures.into_result()
    }

    fn report_no_resources(&self, session: &Session, selection: &Selection) -> Result<(), Error> {
        let namespaced = selection.queries.iter().any(|query| query.resource.namespaced);
        if namespaced && !self.filters.all_namespaces {
            session.eprintln(format!("No resources found in {} namespace.", session.namespace))
        } else {
            session.eprintln("No resources found")
        }
    }

    async fn table(&self, session: &Session, query: &ObjectQuery) -> Result<Value, Error> {
        let include_object = if self.sort_by.is_some() { "Object" } else { "" };
        let url = self.url(query).with("includeObject", include_object);
        let mut table = session.api.get_as(&url, AS_TABLE).await?;
        if table["kind"] != "Table" {
            // The server has no table for this kind, so fall back to name and age.
            table = fallback_table(&table, query);
        }
        if let (Some(path), Some(rows)) = (&self.sort_by, table["rows"].as_array_mut()) {
            sort(rows, path, |row| &row["object"])?;
        }
        Ok(table)
    }

    async fn names(&self, session: &Session, selection: &Selection) -> Result<(), Error> {
        let (found, failures) = self.fetch_all(session, selection).await?;
        for found in &found {
            session.println(found.type_and_name())?;
        }
        failures.into_result()
    }

    async fn data(&self, session: &Session, selection: &Selection, format: &DataFormat) -> Result<(), Error> {
        let (found, failures) = self.fetch_all(session, selection).await?;
        let keep = |object| if self.show_managed_fields { object } else { without_managed_fields(object) };
        let mut objects: Vec<Value> = found.into_iter().map(|f| keep(f.object)).collect();
        let is_one = matches!(selection.queries.as_slice(), [ObjectQuery { name: Some(_), .. }]);
        if is_one {
            if let Some(object) = objects.pop() {
                session.print(format.print(&object)?)?;
            }
        } else {
            session.print(format.print(&list_of(objects))?)?;
        }
        failures.into_result()
    }

    async fn fetch_all(
        &self,
        session: &Session,
        selection: &Selection,
    ) -> Result<(Vec<FetchedObject>, Failures), Error> {
        let mut failures = Failures::default();
        let mut all = Vec::new();
        for query in &selection.queries {
            let response = session.api.get(&self.url(query)).await;
            let Some(Some(response)) = failures.record(session, self.allow_not_found(response))? else {
                continue;
            };
            match &query.name {
                Some(_) => all.push(FetchedObject { resource: query.resource.clone(), object: response }),
                None => all.extend(selection::items(response, &query.resource)),
            }
        }
        if let Some(path) = &self.sort_by {
            sort(&mut all, path, |found| &found.object)?;
        }
        Ok((all, failures))
    }

    /// Maps NotFound to `None` if `--ignore-not-found` is set.
    fn allow_not_found<T>(&self, response: Result<T, Error>) -> Result<Option<T>, Error> {
        match response {
            Ok(response) => Ok(Some(response)),
            Err(error) if self.ignore_not_found && error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Prints the current objects, then each change until the output is closed.
    async fn watch(&self, session: &Session, selection: &Selection) -> Result<(), Error> {
        let [query] = selection.queries.as_slice() else {
            return Err(Error::plain("you may only specify a single resource type or name with --watch"));
        };
        let mut printer = WatchPrinter {
            verb: self,
            columns: self.columns(query, false),
            definitions: Value::Null,
            aligner: Aligner::default(),
            has_printed_header: self.no_headers,
        };
        if query.name.is_some() && !self.watch_only {
            // A GET reports a missing object, whereas a list would only be empty.
            session.api.get(&self.url(query)).await?;
        }
        let mut skip_list = self.watch_only;
        let as_table = printer.as_table();
        follow(&session.api, &query.watch_url(&self.filters), as_table, |event| {
            match event {
                WatchUpdateRef::List(_) if std::mem::take(&mut skip_list) => {}
                WatchUpdateRef::List(list) => printer.list(session, list, query)?,
                WatchUpdateRef::Change(change, object) => printer.change(session, change, object, query)?,
            }
            Ok(None)
        })
        .await
    }
}

/// The output state of a watch.
struct WatchPrinter<'a> {
    verb: &'a Get,
    columns: Columns,
    definitions: Value,
    aligner: Aligner,
    has_printed_header: bool,
}

impl WatchPrinter<'_> {
    fn as_table(&self) -> bool {
        matches!(self.verb.output, None | Some(Format::Wide))
    }

    fn list(&mut self, session: &Session, list: &Value, query: &ObjectQuery) -> Result<(), Error> {
        if self.as_table() {
            return self.rows(session, "ADDED", list);
        }
        let found = selection::items(list.clone(), &query.resource);
        found.into_iter().try_for_each(|found| self.object(session, "ADDED", found))
    }

    fn change(
        &mut self,
        session: &Session,
        change: &str,
        object: &Value,
        query: &ObjectQuery,
    ) -> Result<(), Error> {
        if self.as_table() {
            return self.rows(session, change, object);
        }
        let found = FetchedObject { resource: query.resource.clone(), object: object.clone() };
        self.object(session, change, found)
    }

    fn rows(&mut self, session: &Session, change: &str, table: &Value) -> Result<(), Error> {
        // Only the first table of a watch has column definitions.
        if table["columnDefinitions"].as_array().is_some_and(|columns| !columns.is_empty()) {
            self.definitions = table["columnDefinitions"].clone();
        }
        let mut grid = table::grid(table, &self.definitions, &self.columns);
        if self.verb.output_watch_events {
            grid.headings.insert(0, "EVENT".to_owned());
            grid.rows.iter_mut().for_each(|row| row.insert(0, change.to_owned()));
        }
        if grid.rows.is_empty() {
            return Ok(());
        }
        let mut lines = grid.rows;
        if !self.has_printed_header {
            self.has_printed_header = true;
            lines.insert(0, grid.headings);
        }
        session.print(self.aligner.lines(&lines))
    }

    fn object(&self, session: &Session, change: &str, found: FetchedObject) -> Result<(), Error> {
        let Some(Format::Data(format)) = &self.verb.output else {
            return session.println(found.type_and_name());
        };
        let mut object = found.object;
        if !self.verb.show_managed_fields {
            object = without_managed_fields(object);
        }
        if self.verb.output_watch_events {
            object = json!({"type": change, "object": object});
        }
        let separator = if matches!(format, DataFormat::Yaml) { "---\n" } else { "" };
        session.print(format.print(&object)? + separator)
    }
}

fn grid_of(table: &Value, columns: &Columns) -> Grid {
    table::grid(table, &table["columnDefinitions"], columns)
}

/// Names and creation times of an object or a list.
fn fallback_table(response: &Value, query: &ObjectQuery) -> Value {
    let objects = match query.name {
        Some(_) => vec![response.clone()],
        None => response["items"].as_array().cloned().unwrap_or_default(),
    };
    let rows: Vec<Value> = objects
        .into_iter()
        .map(|object| json!({"cells": [object.name(), object.meta_str("creationTimestamp")], "object": object}))
        .collect();
    json!({"columnDefinitions": [{"name": "Name", "priority": 0}, {"name": "Created At", "priority": 0}], "rows": rows})
}

/// Sorts by the value at a JSONPath. Items without that value come first.
fn sort<T>(items: &mut [T], path: &str, object: impl Fn(&T) -> &Value) -> Result<(), Error> {
    let template = Template::parse_relaxed(path).map_err(|e| Error::plain(e.to_string()))?;
    let key = |item: &T| template.find(object(item)).ok().and_then(|found| found.into_iter().next());
    if !items.is_empty() && items.iter().all(|item| key(item).is_none()) {
        return Err(Error::plain(format!(
            "couldn't find any field with path {path:?} in the list of objects"
        )));
    }
    items.sort_by(|a, b| order(key(a).as_ref(), key(b).as_ref()));
    Ok(())
}

fn order(a: Option<&Value>, b: Option<&Value>) -> std::cmp::Ordering {
    match (a, b) {
        (Some(Value::Number(a)), Some(Value::Number(b))) => {
            a.as_f64().unwrap_or_default().total_cmp(&b.as_f64().unwrap_or_default())
        }
        (Some(Value::String(a)), Some(Value::String(b))) => a.cmp(b),
        (Some(a), Some(b)) => a.to_string().cmp(&b.to_string()),
        (a, b) => a.is_some().cmp(&b.is_some()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_sort_by_numbers_and_by_words() {
        let mut items = vec![json!({"n": 10, "s": "b"}), json!({"n": 9, "s": "c"}), json!({"s": "a"})];
        sort(&mut items, ".n", |item| item).expect("sorted");
        assert_eq!(items.iter().map(|i| i["s"].as_str().unwrap_or_default()).collect::<String>(), "acb");
        sort(&mut items, "{.s}", |item| item).expect("sorted");
        assert_eq!(items.iter().map(|i| i["s"].as_str().unwrap_or_default()).collect::<String>(), "abc");
        assert!(sort(&mut items, ".nowhere", |item| item).is_err());
    }
}
