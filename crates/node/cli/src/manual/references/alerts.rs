//! Reads the alerts from the rules file.

const RULES: &str = include_str!("../../../../../../deploy/prometheus/rivermark.rules.yml");

pub(super) fn rows() -> impl Iterator<Item = [String; 5]> {
    RULES.split("- alert: ").skip(1).map(|rule| {
        let name = rule.lines().next().expect("a name");
        let severity = field(rule, "labels").replace("{ severity: ", "").replace(" }", "");
        [
            format!("`{name}`"),
            severity,
            field(rule, "for"),
            without_templates(&field(rule, "summary")),
            without_templates(&field(rule, "description")),
        ]
    })
}

/// A value on the line of its key, or folded over the lines below it. Empty if the rule has none.
fn field(rule: &str, key: &str) -> String {
    let indentation = |line: &str| line.len() - line.trim_start().len();
    let mut lines = rule.lines().skip_while(|line| !line.trim_start().starts_with(&format!("{key}: ")));
    let Some(first) = lines.next() else { return String::new() };
    match first.trim_start()[key.len() + 2..].trim_matches('"') {
        ">-" => {
            Vec::from_iter(lines.take_while(|line| indentation(line) > indentation(first)).map(str::trim))
                .join(" ")
        }
        value => value.to_owned(),
    }
}

/// A label becomes its name, and a choice shows both texts. What depends on a query or on the label `cluster` is left out.
fn without_templates(text: &str) -> String {
    let mut parts = text.split("{{ ");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    let mut hidden_depth = 0;
    for part in parts {
        let (action, after) = part.split_once(" }}").expect("an action ends");
        let is_block = ["with ", "range ", "if "].iter().any(|keyword| action.starts_with(keyword));
        if hidden_depth > 0 {
            hidden_depth += usize::from(is_block);
            hidden_depth -= usize::from(action == "end");
        } else if action == "with $labels.cluster" || (is_block && action.contains("query")) {
            hidden_depth = 1;
        } else if let Some(label) = action.strip_prefix("$labels.") {
            plain += &label.to_uppercase();
        } else if action == "." {
            plain += "N";
        } else if action == "else" {
            plain += " / ";
        }
        if hidden_depth == 0 {
            plain += after;
        }
    }
    Vec::from_iter(plain.split_whitespace()).join(" ")
}
