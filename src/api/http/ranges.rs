//! `/range` and `/compact`: reads a range of keys at a revision, and discards old revisions.

use super::encoding::KeyValueEncoding;
use super::errors::{ErrorCode, HttpError};
use super::keys::idempotency_key;
use super::records::{
    check_records_are_text, json_response_with_revision, parse_key_range, saturating_i64,
    streamed_response_with_revision, write_records,
};
use super::request::HttpRequest;
use super::response::HandlerResult;
use crate::api::body::ResponseBody;
use crate::service::{PagedRecords, Service};
use paxos_runtime::util::strict_json::{Object, present};
use paxos_store::{Range, RangeResponse, SortOrder, SortTarget};
use serde::Deserialize;
use serde_json::json;

/// The parameters of `/range`.
const RANGE_PARAMETERS: &[&str] = &[
    "key",
    "prefix",
    "end",
    "limit",
    "revision",
    "sort",
    "order",
    "keys_only",
    "count_only",
    "min_mod_revision",
    "max_mod_revision",
    "min_create_revision",
    "max_create_revision",
    "consistency",
    "encoding",
];

/// A range request, as given in the parameters of `/range` or in a `get` of a transaction.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RangeQuery {
    #[serde(deserialize_with = "present")]
    key: Option<String>,
    #[serde(deserialize_with = "present")]
    prefix: Option<String>,
    #[serde(deserialize_with = "present")]
    end: Option<String>,
    limit: u64,
    revision: u64,
    #[serde(deserialize_with = "present")]
    sort: Option<String>,
    #[serde(deserialize_with = "present")]
    order: Option<String>,
    keys_only: bool,
    count_only: bool,
    min_mod_revision: u64,
    max_mod_revision: u64,
    min_create_revision: u64,
    max_create_revision: u64,
}

impl RangeQuery {
    fn from_parameters(request: &HttpRequest) -> Result<RangeQuery, HttpError> {
        let text = |name| request.parameter(name).map(|text| text.map(str::to_owned));
        let number = |name| request.number_parameter(name).map(Option::unwrap_or_default);
        Ok(RangeQuery {
            key: text("key")?,
            prefix: text("prefix")?,
            end: text("end")?,
            limit: number("limit")?,
            revision: number("revision")?,
            sort: text("sort")?,
            order: text("order")?,
            keys_only: request.bool_parameter("keys_only")?,
            count_only: request.bool_parameter("count_only")?,
            min_mod_revision: number("min_mod_revision")?,
            max_mod_revision: number("max_mod_revision")?,
            min_create_revision: number("min_create_revision")?,
            max_create_revision: number("max_create_revision")?,
        })
    }

    pub(super) fn to_range(&self, encoding: KeyValueEncoding) -> Result<Range, String> {
        Ok(Range {
            keys: parse_key_range(encoding, self.key.as_deref(), self.prefix.as_deref(), self.end.as_deref())?,
            limit: saturating_i64(self.limit),
            revision: saturating_i64(self.revision),
            // Default to ascending order, not to `SortOrder::None`. With a limit, `SortOrder::None`
            // would sort only the first keys instead of the whole range.
            sort_order: match self.order.as_deref() {
                None | Some("ascend") => SortOrder::Ascend,
                Some("descend") => SortOrder::Descend,
                Some(other) => {
                    return Err(format!("the query parameter order is {other:?}, and must be ascend or descend"));
                }
            },
            sort_target: match self.sort.as_deref() {
                None | Some("key") => SortTarget::Key,
                Some("version") => SortTarget::Version,
                Some("create") => SortTarget::Create,
                Some("mod") => SortTarget::Mod,
                Some("value") => SortTarget::Value,
                Some(other) => {
                    return Err(format!(
                        "the query parameter sort is {other:?}, and must be key, version, create, mod or value"
                    ));
                }
            },
            keys_only: self.keys_only,
            count_only: self.count_only,
            min_mod_revision: saturating_i64(self.min_mod_revision),
            max_mod_revision: saturating_i64(self.max_mod_revision),
            min_create_revision: saturating_i64(self.min_create_revision),
            max_create_revision: saturating_i64(self.max_create_revision),
        })
    }
}

/// Writes the result of a range as a JSON object.
pub(super) fn write_range_result_as_json(
    encoding: KeyValueEncoding,
    range: &RangeResponse,
    records: PagedRecords,
    to: &mut ResponseBody,
) {
    let RangeResponse { revision, count, more, .. } = range;
    to.push_str(&format!(r#"{{"revision":{revision},"count":{count},"more":{more},"records":"#));
    write_records(encoding, records, to);
    to.push_str("}");
}

/// `GET /range`: returns the records in a range of keys.
pub(super) async fn range(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    request.reject_unknown_parameters(RANGE_PARAMETERS)?;
    let encoding = KeyValueEncoding::from_request(request)?;
    let range = RangeQuery::from_parameters(request)?.to_range(encoding);
    let range = range.map_err(|why| HttpError::new(ErrorCode::BadParameter, why))?;
    let mut found = service.store.range(&request.context(), range, request.consistency()?).await?;
    let (range, stored) = &mut found.value;
    let mut body = ResponseBody::default();
    let records = stored.next_deferred_or_inline(std::mem::take(&mut range.records));
    check_records_are_text(encoding, &records).await?;
    write_range_result_as_json(encoding, range, records, &mut body);
    Ok(streamed_response_with_revision(&found, body))
}

/// `POST /compact`: discards the history below the given revision.
pub(super) async fn compact(service: &Service, request: &HttpRequest, _: &str) -> HandlerResult {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct CompactBody {
        revision: u64,
    }

    request.reject_unknown_parameters(&[])?;
    let Object(CompactBody { revision }) = request.parse_json(r#"{"revision": whole number}"#)?;
    let done = service
        .store
        .compact(&request.context_in_session()?, saturating_i64(revision), idempotency_key(request)?)
        .await?;
    Ok(json_response_with_revision(&done, &json!({"revision": done.revision})))
}
