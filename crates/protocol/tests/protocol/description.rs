//! Tests of the protocol's descriptors: all names, numbers and types stay as published, and each has a
//! comment.

use std::fmt::Write as _;

use prost::Message as _;
use prost_types::{FileDescriptorProto, FileDescriptorSet};

fn files() -> Vec<FileDescriptorProto> {
    FileDescriptorSet::decode(pentad_protocol::wire::DESCRIPTORS).unwrap().file
}

/// A changed number or a removed name breaks existing programs, so this snapshot may only grow.
#[test]
fn numbers_and_types_are_as_published() {
    let mut text = String::new();
    let mut line = |indent: usize, what: String| writeln!(text, "{:indent$}{what}", "").unwrap();
    for file in files() {
        for message in &file.message_type {
            line(0, format!("message {}", message.name()));
            for field in &message.field {
                let of = field.type_name().trim_start_matches(".pentad.v1.");
                let kind = format!("{:?} {:?} {of}", field.label(), field.r#type());
                line(2, format!("{} {} {}", field.number(), field.name(), kind.trim_end()));
            }
        }
        for list in &file.enum_type {
            line(0, format!("enum {}", list.name()));
            for value in &list.value {
                line(2, format!("{} {}", value.number(), value.name()));
            }
        }
        for service in &file.service {
            line(0, format!("service {}", service.name()));
            for method in &service.method {
                let stream = |is: bool| if is { "stream " } else { "" };
                let name = |name: &str| name.trim_start_matches(".pentad.v1.").to_owned();
                line(
                    2,
                    format!(
                        "{}({}{}) {}{}",
                        method.name(),
                        stream(method.client_streaming()),
                        name(method.input_type()),
                        stream(method.server_streaming()),
                        name(method.output_type())
                    ),
                );
            }
        }
    }
    insta::assert_snapshot!(text);
}

#[test]
fn everything_is_explained() {
    let mut bare = Vec::new();
    let mut explained = 0;
    for file in files() {
        for place in &file.source_code_info.as_ref().unwrap().location {
            // A path alternates field numbers and indexes. It identifies messages, enums, services and their
            // elements: field 2 of a message holds its fields, 8 its oneofs; 2 of an enum its values; 2 of a
            // service its methods.
            let is_element = matches!(place.path[..], [4..=6, _] | [4, _, 2 | 8, _] | [5 | 6, _, 2, _]);
            if !is_element {
                continue;
            }
            explained += 1;
            if place.leading_comments().trim().is_empty() {
                bare.push(format!("{} line {}", file.name(), place.span[0] + 1));
            }
        }
    }
    assert!(explained > 300, "only {explained} elements were found");
    assert!(bare.is_empty(), "without a comment: {bare:#?}");
}

/// The reflection service must describe the same files.
#[test]
fn the_descriptors_are_those_of_the_files() {
    let files = files();
    assert_eq!(files.len(), std::fs::read_dir("proto/pentad/v1").unwrap().count());
    for file in files {
        let text = std::fs::read_to_string(format!("proto/{}", file.name())).unwrap();
        let names = text.lines().filter_map(|line| line.strip_prefix("message ")?.split(' ').next());
        assert!(names.eq(file.message_type.iter().map(|message| message.name())), "{}", file.name());
    }
}
