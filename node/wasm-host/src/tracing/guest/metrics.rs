//! Translation of a guest's metrics into OTLP.

use super::{Data, Writer};

// The values of `AggregationTemporality`.
const DELTA: u64 = 1;
const CUMULATIVE: u64 = 2;

/// Writes the fields of a `Metric`.
pub(super) fn write(out: &mut Writer, metric: Data<'_>) {
    out.string(1, metric.field("name").text());
    out.string(2, metric.field("description").text());
    out.string(3, metric.field("unit").text());

    // A case begins with the type of its numbers, as in `f64-sum`.
    let kind = metric.field("data").case().split_once('-').unwrap_or_default().1;
    let (tag, write_point): (u32, fn(&mut Writer, Data<'_>)) = match kind {
        "gauge" => (5, write_number_point),
        "sum" => (7, write_number_point),
        "histogram" => (9, write_histogram_point),
        "exponential-histogram" => (10, write_exponential_point),
        _ => return,
    };

    let data = metric.field("data").payload();
    let is_monotonic = data.field("is-monotonic").is_true();
    let temporality = match data.field("temporality").case() {
        "delta" => DELTA,
        // This preference leaves sums that can decrease cumulative.
        "low-memory" if kind != "sum" || is_monotonic => DELTA,
        _ => CUMULATIVE,
    };
    out.message(tag, |out| {
        out.messages(1, data.field("data-points"), &|out, point| {
            out.time(2, data.field("start-time"));
            out.time(3, data.field("time"));
            write_point(out, point);
        });
        if kind != "gauge" {
            out.varint(2, temporality);
        }
        if is_monotonic {
            out.varint(3, 1);
        }
    });
}

fn write_number_point(out: &mut Writer, point: Data<'_>) {
    write_number(out, 4, point.field("value"));
    out.messages(5, point.field("exemplars"), &write_exemplar);
    out.attributes(7, point.field("attributes"));
}

fn write_histogram_point(out: &mut Writer, point: Data<'_>) {
    out.fixed64(4, point.field("count").count());
    out.double(5, point.field("sum").float());
    out.message(6, |out| {
        for count in point.field("bucket-counts").items() {
            out.append(&count.count().to_le_bytes());
        }
    });
    out.message(7, |out| {
        for bound in point.field("bounds").items().filter_map(Data::float) {
            out.append(&bound.to_le_bytes());
        }
    });
    out.messages(8, point.field("exemplars"), &write_exemplar);
    out.attributes(9, point.field("attributes"));
    out.double(11, point.field("min").float());
    out.double(12, point.field("max").float());
}

fn write_exponential_point(out: &mut Writer, point: Data<'_>) {
    out.attributes(1, point.field("attributes"));
    out.fixed64(4, point.field("count").count());
    out.double(5, point.field("sum").float());
    out.zigzag(6, point.field("scale"));
    out.fixed64(7, point.field("zero-count").count());
    for (tag, buckets) in [(8, point.field("positive-bucket")), (9, point.field("negative-bucket"))] {
        out.message(tag, |out| {
            out.zigzag(1, buckets.field("offset"));
            out.message(2, |out| buckets.field("counts").items().for_each(|count| out.append_varint(count.count())));
        });
    }
    out.messages(11, point.field("exemplars"), &write_exemplar);
    out.double(12, point.field("min").float());
    out.double(13, point.field("max").float());
    out.double(14, point.field("zero-threshold").float());
}

fn write_exemplar(out: &mut Writer, exemplar: Data<'_>) {
    out.time(2, exemplar.field("time"));
    write_number(out, 3, exemplar.field("value"));
    out.span_id(4, exemplar.field("span-id"));
    out.trace_id(5, exemplar.field("trace-id"));
    out.attributes(7, exemplar.field("filtered-attributes"));
}

/// Writes `as_int`, which is field 6 of both points and exemplars, or else `as_double`.
fn write_number(out: &mut Writer, double_tag: u32, number: Data<'_>) {
    match number.integer() {
        Some(integer) => out.fixed64(6, integer.cast_unsigned()),
        None => out.double(double_tag, number.float()),
    }
}
