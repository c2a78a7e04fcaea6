//! The entries of a table in `WiredTiger.backup`: a line with the key, and one with the value. Pure.
//!
//! The values are those that mongod writes for its own tables. In the formats of keys and values, `u` is a string of bytes, `q` a
//! signed 64-bit number, and `Q` and `I` are unsigned ones of 64 and 32 bits. `formatVersion` tells mongod how it has to decode a
//! table. `newest_stop_ts=-1` and `newest_stop_txn=-11` are WiredTiger's greatest timestamp and transaction id, printed as signed
//! numbers: no record has been deleted.

use super::{Compressor, Finished, Leaves};

/// What a table holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// Documents by a number.
    Records(Compressor),
    /// Documents by their `_id`.
    Clustered(Compressor),
    Oplog,
    /// The index on `_id` does not count as unique here.
    Index {
        is_unique: bool,
    },
    /// `sizeStorer`, in which mongod counts the documents and bytes of each collection.
    Sizes,
    /// `WiredTigerHS`, the history store for older versions of records.
    History,
}

/// The settings for the pages of a table, by WiredTiger's names.
struct PageSettings {
    internal_page_max: &'static str,
    leaf_page_max: &'static str,
    leaf_value_max: &'static str,
    memory_page_max: &'static str,
    prefix_compression: bool,
}

impl Layout {
    fn compressor(self) -> Compressor {
        match self {
            Layout::Records(compressor) | Layout::Clustered(compressor) => compressor,
            Layout::Oplog | Layout::History => Compressor::Snappy,
            Layout::Index { .. } | Layout::Sizes => Compressor::None,
        }
    }

    fn page_settings(self) -> PageSettings {
        match self {
            Layout::Records(_) | Layout::Clustered(_) | Layout::Oplog => PageSettings {
                internal_page_max: "4KB",
                leaf_page_max: "32KB",
                leaf_value_max: "64MB",
                memory_page_max: "10m",
                prefix_compression: false,
            },
            Layout::Index { .. } => PageSettings {
                internal_page_max: "16k",
                leaf_page_max: "16k",
                leaf_value_max: "0",
                memory_page_max: "5MB",
                prefix_compression: true,
            },
            Layout::Sizes => PageSettings {
                internal_page_max: "4KB",
                leaf_page_max: "32KB",
                leaf_value_max: "0",
                memory_page_max: "5MB",
                prefix_compression: false,
            },
            Layout::History => PageSettings {
                internal_page_max: "16KB",
                leaf_page_max: "32KB",
                leaf_value_max: "64MB",
                memory_page_max: "5MB",
                prefix_compression: false,
            },
        }
    }

    pub fn leaves(self) -> Leaves {
        match self {
            Layout::Index { .. } => Leaves::of_index(),
            _ => Leaves::new(self.compressor()),
        }
    }
}

/// The entries of a table. `id` is unique in the directory, and `seconds` is the time of the checkpoint.
pub fn metadata(table: &Finished, id: u64, is_logged: bool, seconds: u32) -> String {
    let Finished { ident, layout, .. } = table;
    let (application, key, value) = match layout {
        Layout::Records(_) => ("(formatVersion=1)", "q", "u"),
        Layout::Clustered(_) => ("(formatVersion=1)", "u", "u"),
        Layout::Oplog => ("(formatVersion=1,oplogKeyExtractionVersion=1)", "q", "u"),
        Layout::Index { is_unique: true } => ("(formatVersion=14)", "u", "u"),
        Layout::Index { is_unique: false } => ("(formatVersion=8)", "u", "u"),
        Layout::Sizes => ("", "u", "u"),
        Layout::History => ("", "IuQQ", "QQQu"),
    };
    let PageSettings {
        internal_page_max,
        leaf_page_max,
        leaf_value_max,
        memory_page_max,
        prefix_compression,
    } = layout.page_settings();
    let compressor = match layout.compressor() {
        Compressor::Snappy => "snappy",
        Compressor::Zstd => "zstd",
        Compressor::None => "",
    };

    let checkpoint = table.checkpoint.as_ref().map_or_else(String::new, |checkpoint| {
        format!(
            "(WiredTigerCheckpoint.1=(addr=\"{}\",order=1,time={seconds},size={},newest_start_durable_ts=0,\
             oldest_start_ts=0,newest_txn=0,newest_stop_durable_ts=0,newest_stop_ts=-1,newest_stop_txn=-11,prepare=0,\
             write_gen={},run_write_gen=1))",
            hex::encode(&checkpoint.cookie),
            checkpoint.page_bytes,
            checkpoint.generation
        )
    });

    let shared = format!(
        "app_metadata={application},assert=(commit_timestamp=none,durable_timestamp=none,read_timestamp=none,\
         write_timestamp=off),collator=,columns=,verbose=[],write_timestamp_usage=none"
    );
    let file = format!(
        "file:{ident}.wt\n{shared},access_pattern_hint=none,allocation_size=4KB,block_allocation=best,\
         block_compressor={compressor},cache_resident=false,checksum=on,dictionary=0,encryption=(keyid=,name=),\
         format=btree,id={id},internal_key_truncate=true,internal_page_max={internal_page_max},key_format={key},\
         leaf_key_max=0,leaf_page_max={leaf_page_max},leaf_value_max={leaf_value_max},log=(enabled={is_logged}),\
         memory_page_max={memory_page_max},prefix_compression={prefix_compression},prefix_compression_min=4,\
         split_pct=90,value_format={value},version=(major=1,minor=1),checkpoint={checkpoint},\
         checkpoint_backup_info=,checkpoint_lsn=(1,0)\n"
    );

    match layout {
        Layout::History => file,
        _ => format!(
            "colgroup:{ident}\n{shared},source=\"file:{ident}.wt\",type=file\n\
             table:{ident}\n{shared},colgroups=,key_format={key},value_format={value}\n{file}"
        ),
    }
}
