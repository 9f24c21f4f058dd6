// A figure with the chart of its recent past.
import type { JSX } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import uPlot from 'uplot'
import 'uplot/dist/uPlot.min.css'
import { formatClock, formatPercent, formatSize, formatThroughput } from '../logic/format.ts'
import { loneIndexesOf } from '../logic/traffic.ts'
import { peakOf } from '../logic/usage.ts'
import { theme } from '../theme.ts'
import { Figure, Legend } from './elements.tsx'
import { ErrorRate } from './service-table.tsx'

const chartHeight = 150
/** The distances between grid lines that give round numbers in KiB and MiB. */
const binarySteps = Array.from({ length: 44 }, (_, power) => 2 ** power)

/** A moment that is shown as a vertical line. */
export interface ChartMark {
  readonly atMs: number
  readonly text: string
}

interface ChartProps {
  readonly marks: readonly ChartMark[]
  readonly label: string
  readonly current: number | null | undefined
  readonly values: readonly (number | null)[]
  readonly stepSeconds: number
  /** The time of each value. By default, the last value is of now. */
  readonly timesMs?: readonly number[]
  /** Names the highest value, with the time that the values cover. The default is `15-minute peak`. */
  readonly peakLabel?: string
  readonly format: (value: number | null | undefined) => string
  /** The custom property that holds the colour of the line. */
  readonly color: string
  /** The top of the axis is at least this value. */
  readonly minTop: number
  /** Further lines. Their number and colours must not change. */
  readonly lines?: readonly Pick<ChartProps, 'color' | 'values'>[]
  /** Returns the legend for the step under the pointer, or for the whole chart if that is null. */
  readonly legend?: (step: number | null) => readonly { label: string; color: string }[]
}

export function Chart(props: ChartProps): JSX.Element {
  const { label, values, stepSeconds, format, peakLabel = '15-minute peak', lines = [] } = props
  const container = useRef<HTMLDivElement>(null)
  const plot = useRef<uPlot | null>(null)
  const marks = useRef(props.marks)
  marks.current = props.marks
  const [pointed, setPointed] = useState<number | null>(null)

  // The plot reads its colours once, so a new theme needs a new plot.
  useEffect(() => {
    const element = container.current as HTMLElement
    const options = plotOptions(props, element, setPointed, () => marks.current)
    const created = new uPlot(options, [[], [], ...lines.map(() => [])], element)
    const resizer = new ResizeObserver(() =>
      created.setSize({ width: element.clientWidth, height: chartHeight }),
    )
    resizer.observe(element)
    plot.current = created
    return () => {
      resizer.disconnect()
      created.destroy()
    }
  }, [theme.value])

  useEffect(() => {
    const endSeconds = Date.now() / 1000
    const times =
      props.timesMs?.map((ms) => ms / 1000) ??
      values.map((_, at) => endSeconds - (values.length - 1 - at) * stepSeconds)
    plot.current?.setData([times, [...values], ...lines.map((line) => [...line.values])])
  }, [values, theme.value])

  const peak = `${peakLabel}: ${format(peakOf([...values, props.current ?? null]))}`
  const pointedAtMs = (plot.current?.data[0][pointed ?? 0] ?? 0) * 1000
  const note = pointed === null ? peak : `${formatClock(pointedAtMs)}: ${format(values[pointed])}`
  const isNear = ({ atMs }: ChartMark): boolean =>
    Math.abs(atMs - pointedAtMs) <= stepSeconds * 1000
  const title = pointed === null ? undefined : props.marks.findLast(isNear)?.text
  const value =
    format === formatPercent ? <ErrorRate share={props.current} /> : format(props.current)

  return (
    <div class="card chart" title={title}>
      <Figure label={label} value={value} note={note} />
      <div class="plot" ref={container} role="img" aria-label={`${label}. ${peak}`} />
      {props.legend && <Legend entries={props.legend(pointed)} />}
    </div>
  )
}

function plotOptions(
  { format, color, minTop, lines = [] }: ChartProps,
  element: HTMLElement,
  onPoint: (index: number | null) => void,
  marks: () => readonly ChartMark[],
): uPlot.Options {
  const style = getComputedStyle(element)
  const stroke = style.getPropertyValue(color)
  const axis = {
    stroke: style.getPropertyValue('--muted'),
    font: `11px ${style.fontFamily}`,
    ticks: { show: false },
  }

  const timeAxis: uPlot.Axis = {
    ...axis,
    size: 24,
    space: 64,
    grid: { show: false },
    values: (_, ticks) => ticks.map((seconds) => formatClock(seconds * 1000).slice(0, 5)),
  }
  const valueAxis: uPlot.Axis = {
    ...axis,
    size: (_, labels) => 14 + 6.5 * Math.max(2, ...(labels ?? []).map(({ length }) => length)),
    grid: { stroke: style.getPropertyValue('--line'), width: 1 },
    values: (_, ticks) => ticks.map(format),
    ...((format === formatThroughput || format === formatSize) && { incrs: binarySteps }),
  }

  const fill = `color-mix(in srgb, ${stroke} 12%, transparent)`
  return {
    width: element.clientWidth,
    height: chartHeight,
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false } },
    scales: { y: { range: (_, _min, max) => [0, Math.max((max ?? 0) * 1.1, minTop)] } },
    axes: [timeAxis, valueAxis],
    series: [
      {},
      { ...lineOf(stroke), fill },
      ...lines.map((it) => lineOf(style.getPropertyValue(it.color))),
    ],
    hooks: {
      setCursor: [({ cursor }) => onPoint(cursor.idx ?? null)],
      draw: [(plot) => paintMarks(plot, marks(), axis.stroke)],
    },
  }
}

/** A line, with a dot for each value that has no neighbour. */
const lineOf = (stroke: string): uPlot.Series => ({
  stroke,
  width: 1.75,
  points: {
    show: false,
    size: 5,
    fill: stroke,
    filter: ({ data }, series) => loneIndexesOf(data[series] ?? []),
  },
})

function paintMarks(plot: uPlot, marks: readonly ChartMark[], color: string): void {
  const { ctx, bbox } = plot
  ctx.save()
  ctx.strokeStyle = color
  ctx.lineWidth = devicePixelRatio
  ctx.setLineDash([3 * devicePixelRatio, 3 * devicePixelRatio])
  ctx.beginPath()
  for (const { atMs } of marks) {
    const x = Math.min(plot.valToPos(atMs / 1000, 'x', true), bbox.left + bbox.width)
    if (x < bbox.left) continue
    ctx.moveTo(x, bbox.top)
    ctx.lineTo(x, bbox.top + bbox.height)
  }
  ctx.stroke()
  ctx.restore()
}
