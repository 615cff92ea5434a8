//! A line chart over time, as inline SVG. Colours come from the page's style sheet.

const WIDTH: f64 = 880.0;
const HEIGHT: f64 = 290.0;
const LEFT: f64 = 62.0;
const RIGHT: f64 = WIDTH - 16.0;
const TOP: f64 = 38.0;
const BOTTOM: f64 = HEIGHT - 42.0;

/// One line of a chart. The line has a gap wherever a value is `None`.
pub(super) struct Series {
    pub(super) name: &'static str,
    pub(super) points: Vec<(f64, Option<f64>)>,
}

pub(super) struct Plot {
    pub(super) unit: &'static str,
    pub(super) is_logarithmic: bool,
    pub(super) series: Vec<Series>,
    /// The time of a fault.
    pub(super) fault: Option<f64>,
}

/// Maps values to pixels.
struct Axis {
    low: f64,
    high: f64,
    pixels: (f64, f64),
    is_logarithmic: bool,
}

impl Axis {
    fn at(&self, value: f64) -> f64 {
        let value = value.clamp(self.low, self.high);
        let share = if self.is_logarithmic {
            (value / self.low).ln() / (self.high / self.low).ln()
        } else {
            (value - self.low) / (self.high - self.low)
        };
        self.pixels.0 + share * (self.pixels.1 - self.pixels.0)
    }

    fn ticks(&self, count: f64) -> Vec<f64> {
        if self.is_logarithmic {
            let powers = self.low.log10().round() as i32..=self.high.log10().round() as i32;
            return powers.map(|power| 10_f64.powi(power)).collect();
        }
        let step = round_step((self.high - self.low) / count);
        let steps = (self.low / step).ceil() as i64..=(self.high / step).floor() as i64;
        steps.map(|index| index as f64 * step).collect()
    }
}

/// Rounds `step` up to 1, 2 or 5 times a power of ten.
fn round_step(step: f64) -> f64 {
    let power = 10_f64.powf(step.log10().floor());
    let factor = [1.0, 2.0, 5.0]
        .into_iter()
        .find(|factor| factor * power >= step);
    factor.unwrap_or(10.0) * power
}

fn label(value: f64) -> String {
    ((value * 1e6).round() / 1e6).to_string()
}

impl Plot {
    pub(super) fn to_svg(&self) -> String {
        let (x, y) = self.axes();
        let mut svg = format!(
            "<svg viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\" aria-label=\"{} over time\">\n",
            self.unit
        );
        if x.low < 0.0 {
            let width = x.at(0.0) - LEFT;
            let height = BOTTOM - TOP;
            svg += &format!(
                "<rect class=\"warmup\" x=\"{LEFT}\" y=\"{TOP}\" width=\"{width:.1}\" height=\"{height}\"/>\n"
            );
            svg += &text(LEFT + 6.0, TOP + 14.0, "start", "warm-up");
        }
        for tick in y.ticks(5.0) {
            svg += &format!(
                "<path class=\"grid\" d=\"M{LEFT} {:.1}H{RIGHT}\"/>",
                y.at(tick)
            );
            svg += &text(LEFT - 8.0, y.at(tick) + 4.0, "end", &label(tick));
        }
        for tick in x.ticks(10.0) {
            svg += &text(x.at(tick), BOTTOM + 18.0, "middle", &label(tick));
        }
        svg += &text((LEFT + RIGHT) / 2.0, HEIGHT - 4.0, "middle", "seconds");
        svg += &text(LEFT - 8.0, 18.0, "end", self.unit);
        if let Some(fault) = self.fault {
            svg += &format!(
                "<path class=\"fault\" d=\"M{:.1} {TOP}V{BOTTOM}\"/>",
                x.at(fault)
            );
            svg += &text(x.at(fault) - 6.0, TOP + 14.0, "end", "fault");
        }
        for (index, series) in self.series.iter().enumerate() {
            let legend = RIGHT - 104.0 * (self.series.len() - index) as f64;
            let line = series.path(&x, &y);
            svg += &format!("<path class=\"line s{index}\" d=\"M{legend} 14h18{line}\"/>\n");
            svg += &text(legend + 24.0, 18.0, "start", series.name);
        }
        svg + "</svg>\n"
    }

    fn axes(&self) -> (Axis, Axis) {
        let points = || self.series.iter().flat_map(|series| &series.points);
        let values = || points().filter_map(|(_, value)| *value);
        let x = Axis {
            low: points().map(|(seconds, _)| *seconds).fold(0.0, f64::min),
            high: points().map(|(seconds, _)| *seconds).fold(0.001, f64::max),
            pixels: (LEFT, RIGHT),
            is_logarithmic: false,
        };
        let highest = values().fold(0.001, f64::max);
        let (low, high) = if self.is_logarithmic {
            let low = values().fold(highest, f64::min).max(0.001).log10().floor();
            (
                10_f64.powf(low),
                10_f64.powf(highest.log10().ceil().max(low + 1.0)),
            )
        } else {
            (0.0, highest * 1.1)
        };
        let y = Axis {
            low,
            high,
            pixels: (BOTTOM, TOP),
            is_logarithmic: self.is_logarithmic,
        };
        (x, y)
    }
}

impl Series {
    fn path(&self, x: &Axis, y: &Axis) -> String {
        let mut path = String::new();
        let mut is_drawing = false;
        for (seconds, value) in &self.points {
            if let Some(value) = value {
                let point = format!("{:.1} {:.1}", x.at(*seconds), y.at(*value));
                // With round line caps, the zero-length segment `h0` makes an isolated point visible.
                path += &if is_drawing {
                    format!("L{point}")
                } else {
                    format!("M{point}h0")
                };
            }
            is_drawing = value.is_some();
        }
        path
    }
}

fn text(x: f64, y: f64, anchor: &str, content: &str) -> String {
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{content}</text>\n")
}
