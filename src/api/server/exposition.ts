// The Prometheus text exposition format, version 0.0.4.

/** A metric family: samples that share a name, a type and a help text. */
export interface Metric {
  readonly name: string
  readonly help: string
  readonly type: 'gauge' | 'counter' | 'histogram'
  /** A large family creates its samples on demand, so that a scrape can pause between them. */
  readonly samples: Iterable<Sample>
}

/** One time series of a metric, with its current value. */
export interface Sample {
  /**
   * What is appended to the metric's name. For a histogram, it is `_bucket`, `_sum` or `_count`.
   */
  readonly suffix?: string
  readonly labels?: MetricLabels
  readonly value: number
}

/** Label values by name. */
export type MetricLabels = Readonly<Record<string, string>>

/** Creates a metric that has one sample without labels. */
export function scalar(type: Metric['type'], name: string, help: string, value: number): Metric {
  return { name, help, type, samples: [{ value }] }
}

/** Returns a function that creates gauges with one sample for each item, under its `labels`, unless its value is undefined. */
export function gaugeOver<Item extends { readonly labels: MetricLabels }>(items: readonly Item[]) {
  return (name: string, help: string, valueOf: (item: Item) => number | undefined): Metric => {
    const samples = items.flatMap((item) => {
      const value = valueOf(item)
      return value === undefined ? [] : { labels: item.labels, value }
    })
    return { name, help, type: 'gauge', samples }
  }
}

/** The `Content-Type` of a scrape response. */
export const expositionContentType = 'text/plain; version=0.0.4; charset=utf-8'

/** Yields the lines of a scrape response, each with its line feed. Metrics without samples are omitted. */
export function* formatMetrics(metrics: Iterable<Metric>): Generator<string> {
  for (const { name, help, type, samples } of metrics) {
    let header = `# HELP ${name} ${help}\n# TYPE ${name} ${type}\n`
    for (const { suffix = '', labels = {}, value } of samples) {
      yield `${header}${name}${suffix}${formatLabels(labels)} ${value}\n`
      header = ''
    }
  }
}

function formatLabels(labels: MetricLabels): string {
  const pairs = Object.entries(labels).map(([name, value]) => `${name}="${escapeLabel(value)}"`)
  return pairs.length === 0 ? '' : `{${pairs.join(',')}}`
}

const escapeLabel = (value: string): string =>
  value.replaceAll('\\', '\\\\').replaceAll('"', '\\"').replaceAll('\n', '\\n')

/**
 * Returns a histogram's samples, with the cumulative buckets that Prometheus requires. `counts` is
 * per bucket and has one more element than `bounds`, for `+Inf`.
 */
export function histogram(
  labels: MetricLabels,
  data: {
    readonly bounds: readonly number[]
    readonly counts: readonly number[]
    readonly sum: number
  },
): Sample[] {
  let count = 0
  const buckets = data.counts.map((bucketCount, index): Sample => {
    count += bucketCount
    const le = String(data.bounds[index] ?? '+Inf')
    return { suffix: '_bucket', labels: { ...labels, le }, value: count }
  })
  return [
    ...buckets,
    { suffix: '_sum', labels, value: data.sum },
    { suffix: '_count', labels, value: count },
  ]
}
