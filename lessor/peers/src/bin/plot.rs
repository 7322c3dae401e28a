//! Draws samples: time against the number of leases, a panel for each operation. The first file is written, the others
//! are read.

use std::error::Error;

use lessor_peers::samples::{ETCD_ALONE, OURS, SIP_HEAP, Samples, TWO_READS, label};
use plotters::coord::Shift;
use plotters::prelude::*;

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let picture = arguments.next().ok_or("say which file to write, and which to read")?;
    let samples = Samples::read(arguments)?;
    let page = SVGBackend::new(&picture, (1_080, 1_080)).into_drawing_area();
    page.fill(&WHITE)?;
    for (panel, operation) in page.split_evenly((3, 3)).iter().zip(PANELS) {
        draw(panel, &samples, operation)?;
    }
    page.present()?;
    Ok(())
}

fn draw(
    panel: &DrawingArea<SVGBackend<'_>, Shift>,
    samples: &Samples,
    operation: &str,
) -> Result<(), Box<dyn Error>> {
    let median = |leases, peer: &str| samples.median(operation, leases, peer);
    let best = |leases| samples.best(operation, leases);
    let line = |of: &dyn Fn(u64) -> Option<f64>| -> Vec<(f64, f64)> {
        let sizes = samples.sizes(operation).into_iter();
        sizes.filter_map(|leases| Some((leases as f64, of(leases)?))).collect()
    };
    // The colours can be told apart by everybody (Okabe and Ito).
    let lines = [
        ("lessor", RGBColor(0, 114, 178), line(&|leases| median(leases, OURS))),
        ("the best peer in Rust", RGBColor(213, 94, 0), line(&best)),
        (SIP_HEAP, RGBColor(204, 121, 167), line(&|leases| median(leases, SIP_HEAP))),
        (ETCD_ALONE, RGBColor(0, 158, 115), line(&|leases| median(leases, ETCD_ALONE))),
        ("two reads of memory", RGBColor(130, 130, 130), line(&|leases| median(leases, TWO_READS))),
    ];
    let mut chart = ChartBuilder::on(panel)
        .caption(format!("{}, ns", label(operation)), ("sans-serif", 17))
        .margin(8)
        .margin_right(16)
        .x_label_area_size(24)
        .y_label_area_size(44)
        .build_cartesian_2d((800.0..12_500_000.0).log_scale(), (2.0..60_000.0).log_scale())?;
    chart
        .configure_mesh()
        .light_line_style(TRANSPARENT)
        .x_label_formatter(&|leases| match *leases {
            leases if leases < 1e6 => format!("{:.0} k", leases / 1e3),
            leases => format!("{:.0} M", leases / 1e6),
        })
        .y_label_formatter(&|ns| format!("{ns:.0}"))
        .draw()?;
    for (name, colour, line) in lines.into_iter().filter(|(_, _, line)| !line.is_empty()) {
        let points = line.iter().map(|point| Circle::new(*point, 3, colour.filled()));
        chart.draw_series(points)?;
        chart
            .draw_series(LineSeries::new(line, colour.stroke_width(2)))?
            .label(name)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], colour.stroke_width(2)));
    }
    chart
        .configure_series_labels()
        .position(SeriesLabelPosition::UpperLeft)
        .label_font(("sans-serif", 12))
        .draw()?;
    Ok(())
}

const PANELS: [&str; 9] = [
    "grant",
    "renew",
    "revoke",
    "expire",
    "promote-piled",
    "promote-spread",
    "attach",
    "revoke-item",
    "revoke-10-items",
];
