//! Adding an entry.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use ring::digest::{Context, SHA256};
use rivermark_inspect::{Failure, Parameters, Text};

use super::plan::{Confirmation, Plan, ProposedChange, Work, words};
use crate::context::{Action, RequestContext, Target};
use crate::html::{Block, Input, counted, listed, name, sentence, spans};

/// How many empty fields the form begins with, and how many its button adds.
const FIELDS_STEP: usize = 3;

pub async fn plan(context: &RequestContext<'_>, form: &Parameters) -> Result<Plan, Failure> {
    let occasion = form.word("occasion").unwrap_or_else(|| context.now.to_string());
    let mut inputs = vec![Input::hidden("occasion", &occasion)];
    let (target, preview) = if context.query.text("name").is_some() {
        let target = context.stream()?;
        context.check(Action::Add, &target)?;
        let preview = receivers(context, &target).await;
        (Some(target), preview)
    } else {
        inputs.push(Input::new("text", "name", "Stream").value(form.text("name")));
        let stream = form.text("name").filter(|name| !name.0.is_empty());
        let preview = Block::Text(spans![
            "A stream that does not exist is created. Every group of the stream gets the entry."
        ]);
        (stream.map(|stream| Target { stream, db: 0, group: None }), preview)
    };
    // Browsers send every line break as CR LF.
    let as_typed = |value: &Text| Text::of(String::from_utf8_lossy(&value.0).replace("\r\n", "\n"));
    let mut fields: Vec<(Text, Text)> =
        form.all("field").cloned().zip(form.all("value").map(as_typed)).collect();
    if fields.is_empty() || wants_more_fields(form) {
        fields.resize(fields.len() + FIELDS_STEP, Default::default());
    }
    for (number, (field, value)) in (1..).zip(&fields) {
        inputs.push(Input::new("text", "field", &format!("Field {number}")).value(Some(field)));
        inputs.push(Input::new("textarea", "value", &format!("Value {number}")).value(Some(value)));
    }
    fields.retain(|pair| *pair != Default::default());
    let work = match &target {
        None => Err("enter a stream name".to_owned()),
        Some(_) if fields.is_empty() => Err("fill in at least one field".to_owned()),
        Some(target) => Ok(Work::Command(target.clone(), xadd(target, &occasion, &fields))),
    };
    let parameters = context.query.without(&["do"]);
    let offer = ProposedChange {
        parameters,
        inputs,
        confirmation: Confirmation::Button,
        button: "Add the entry".to_owned(),
        work,
    };
    Ok(Plan { target, preview: vec![preview], offer: Some(offer) })
}

pub fn wants_more_fields(form: &Parameters) -> bool {
    form.word("do").as_deref() == Some("more")
}

/// An XADD that adds the same fields only once for each occasion, so that a double click does no harm.
pub fn xadd(target: &Target, occasion: &str, fields: &[(Text, Text)]) -> Vec<Text> {
    let fields = fields.iter().flat_map(|(field, value)| [field, value]).cloned();
    let mut digest = Context::new(&SHA256);
    for part in fields.clone().chain([Text::of(occasion)]) {
        digest.update(&(part.0.len() as u64).to_be_bytes());
        digest.update(&part.0);
    }
    let id = BASE64.encode(&digest.finish().as_ref()[..12]);
    words("XADD", &target.whole(), ["IDMP", "console", &id, "*"].map(Text::of).into_iter().chain(fields))
}

/// Describes which groups receive a new entry.
async fn receivers(context: &RequestContext<'_>, target: &Target) -> Block {
    let every = "Every group of the stream gets new entries, unless it filters them out";
    Block::Text(match context.user.ask(target.whole().groups()).await {
        Ok(groups) if groups.matched == 0 => sentence("the stream has no groups"),
        Ok(groups) if groups.matched > 10 => {
            spans![format!("{every}: {}.", counted(groups.matched, "group", "groups"))]
        }
        Ok(groups) => {
            let names: Vec<String> = groups.rows.iter().map(|row| name(&row.group)).collect();
            spans![format!("{every}: {}.", listed("group", &names))]
        }
        Err(_) => sentence(every),
    })
}
