// Numbers, sizes and times for people. A missing value is a dash.

type Maybe = number | null | undefined;

export const MISSING = "–";
const whole = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const brief = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 3 });

export const count = (value: Maybe): string => (value == null ? MISSING : whole.format(value));
export const compact = (value: Maybe): string => (value == null ? MISSING : brief.format(value));
export const counted = (value: number, noun: string): string => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

function rounded(value: number): string {
  return String(Number(value.toFixed(value < 10 ? 1 : 0)));
}

export function size(bytes: Maybe): string {
  if (bytes == null) return MISSING;
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(units.length - 1, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${rounded(bytes / 1024 ** power)} ${units[power]}`;
}

export function duration(ms: Maybe): string {
  if (ms == null) return MISSING;
  const units: [number, string][] = [
    [86_400_000, "d"],
    [3_600_000, "h"],
    [60_000, "min"],
    [1000, "s"],
  ];
  const [unit, name] = units.find(([unit]) => ms >= unit) ?? [1, "ms"];
  return `${rounded(ms / unit)} ${name}`;
}

export const ago = (ms: Maybe): string => (ms == null ? MISSING : ms < 1000 ? "just now" : `${duration(ms)} ago`);

/** Local time as `2026-01-31 23:59:59.999`. */
export function dateTime(ms: number): string {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  return Number.isNaN(local.getTime()) ? String(ms) : local.toISOString().replace("T", " ").slice(0, -1);
}

/** The browser's time zone, such as `Europe/Berlin`. */
export const ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;

/** The offset of local time at that moment, as `+01:00`. */
export function zoneOffset(ms: number): string {
  const minutes = -new Date(ms).getTimezoneOffset();
  if (Number.isNaN(minutes)) return "";
  const digits = (value: number): string => String(Math.floor(value)).padStart(2, "0");
  return `${minutes < 0 ? "-" : "+"}${digits(Math.abs(minutes) / 60)}:${digits(Math.abs(minutes) % 60)}`;
}

/** Local time as the commands take it: `2026-01-31T23:59:59.999+01:00`. */
export const rfc3339 = (ms: number): string => dateTime(ms).replace(" ", "T") + zoneOffset(ms);

export const perSecond =
  (format: (value: number) => string) =>
  (value: Maybe): string =>
    value == null ? MISSING : `${format(value)}/s`;

/** A message of the server as a sentence. */
export const sentence = (text: string): string =>
  text.charAt(0).toUpperCase() + text.slice(1) + (/[.!?]$/.test(text) ? "" : ".");

/** `TRANSACTIONAL_ID` as `Transactional id`. */
export const word = (name: string): string => name.charAt(0) + name.slice(1).toLowerCase().replaceAll("_", " ");

export const SCHEMA_TYPES: Record<string, string> = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON" };
export const schemaType = (name: string): string => SCHEMA_TYPES[name] ?? name;

/** The sum of values, marked as a lower bound if some are unknown. */
export function atLeast(values: Maybe[], format: (total: number) => string): string {
  return `${values.some((value) => value == null) ? "≥ " : ""}${format(sum(values, (value) => value))}`;
}

export function sum<T>(items: T[], value: (item: T) => Maybe): number {
  return items.reduce((total, item) => total + (value(item) ?? 0), 0);
}
