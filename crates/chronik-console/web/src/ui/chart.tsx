// A live line chart, drawn by uPlot in the colours of the current theme.

import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { dateTime, duration, rfc3339, zoneOffset } from "../format";
import { copy } from "./clipboard";

const HEIGHT = 150;
const SPAN_MS_MIN = 30_000;
export const SPAN_MS_MAX = 3_600_000;
/** A longer time between two points interrupts the lines. */
const GAP_MS_MIN = 70_000;

/** A time in milliseconds, and one value for each series. */
export type Point = [number, ...(number | null)[]];

interface Props {
  title: string;
  series: string[];
  points: Point[];
  format: (value: number | null) => string;
  /** Whether the axis has steps of powers of two. */
  isBytes?: boolean;
}

export function Chart({ title, series, points, format, isBytes }: Props): JSX.Element {
  const frame = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | undefined>(undefined);
  const [cursor, setCursor] = useState<number | null>(null);
  useEffect(() => {
    const element = frame.current;
    if (!element) return;
    const colour = (name: string) => (): string => getComputedStyle(element).getPropertyValue(name);
    const axis = {
      stroke: colour("--muted"),
      font: `11px ${getComputedStyle(element).fontFamily}`,
      ticks: { show: false },
    };
    const options: uPlot.Options = {
      width: element.clientWidth,
      height: HEIGHT,
      ms: 1,
      padding: [10, 22, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false }, points: { show: false } },
      scales: {
        x: {
          range: ({ data: [times] }) => {
            const last = times[times.length - 1] ?? Date.now();
            return [Math.min(times[0] ?? last, last - SPAN_MS_MIN), last];
          },
        },
        y: { range: (_, __, highest) => [0, highest ? highest * 1.2 : 1] },
      },
      axes: [
        {
          ...axis,
          size: 24,
          space: 64,
          grid: { show: false },
          values: (_, times, __, ___, step) => times.map((time) => dateTime(time).slice(11, step < 60_000 ? 19 : 16)),
        },
        {
          ...axis,
          size: 68,
          space: 26,
          grid: { stroke: colour("--line"), width: 1 },
          incrs: isBytes ? Array.from({ length: 50 }, (_, power) => 2 ** power) : undefined,
          values: (_, values) => values.map(format),
        },
      ],
      series: [
        {},
        ...series.map((_, index) => ({
          stroke: colour(`--series-${index}`),
          fill: index === 0 ? colour("--series-fill") : undefined,
          width: 1.75,
          points: { show: (chart: uPlot) => chart.data[0].length === 1 },
        })),
      ],
      hooks: { setCursor: [(chart) => setCursor(chart.cursor.idx ?? null)] },
    };
    const chart = new uPlot(options, [[], ...series.map(() => [])], element);
    plot.current = chart;
    chart.over.title = "Click to copy the time";
    chart.over.addEventListener("click", () => {
      const time = chart.data[0][chart.cursor.idx ?? -1];
      if (time === undefined) return;
      const text = rfc3339(Math.round(time));
      copy(() => text, `Copied ${text}`);
    });
    const resized = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height: HEIGHT }));
    resized.observe(element);
    const themed = new MutationObserver(() => chart.redraw());
    themed.observe(document.documentElement, { attributeFilter: ["data-theme"] });
    return () => {
      resized.disconnect();
      themed.disconnect();
      chart.destroy();
    };
  }, []);
  const drawn = points.flatMap((point, index): Point[] =>
    point[0] - (points[index - 1] ?? point)[0] > GAP_MS_MIN ? [[point[0] - 1], point] : [point],
  );
  useEffect(() => {
    const values = series.map((_, index) => drawn.map((point) => point[index + 1] ?? null));
    plot.current?.setData([drawn.map(([time]) => time), ...values]);
  }, [points]);
  const shown = drawn.at(cursor ?? -1);
  const span = (points.at(-1)?.[0] ?? 0) - (points[0]?.[0] ?? 0);
  return (
    <figure class="card chart">
      <figcaption>
        <span class="spread">
          {title}
          <small>
            {cursor !== null && shown
              ? dateTime(shown[0]).slice(11, 19) + zoneOffset(shown[0])
              : `${span >= 10_000 ? `last ${duration(span < 60_000 ? span : Math.round(span / 60_000) * 60_000)} · ` : ""}UTC${zoneOffset(Date.now())}`}
          </small>
        </span>
        <div>
          {series.map((name, index) => (
            <span key={name} class={`series-${index}`}>
              <strong>{format(shown?.[index + 1] ?? null)}</strong> {name}
            </span>
          ))}
        </div>
      </figcaption>
      <div ref={frame} />
    </figure>
  );
}
