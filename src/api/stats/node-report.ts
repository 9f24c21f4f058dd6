// One node's part of the statistics, as it sends it to a manager. All field names are wire names. A report
// has rates and ages but no timestamp, so the clocks of the nodes need not agree.
import * as z from 'zod'
import { rounded, type Load } from '#model/stats/load.ts'
import type { TrafficRecorder } from '#node/usage/traffic-recorder.ts'
import type { NodeUsage } from '#node/usage/usage-sample.ts'
import { figureSchema as amount } from '#wire/ingress-counts.ts'
import { userKindSchema, userNameSchema } from '#wire/records.ts'

const amounts = z.array(amount).max(64).readonly()
const usage = z.object({ Cpus: amount.nullable(), MemoryBytes: amount })
const byId = <Value extends z.ZodType>(value: Value) =>
  z.array(z.tuple([z.string(), value]).readonly()).readonly()
const outcomes = z.object({ Ended: amounts, Errors: amounts, Unanswered: amounts })
const summaries = byId(
  z.object({ Current: amounts, Recent: amounts, Requests: amounts, Outcomes: outcomes }),
)

/** Validates `StatsReport`. */
export const statsReportSchema = z.object({
  /** A `Load` per second for each service and task that has traffic now. */
  Services: byId(amounts),
  Tasks: byId(amounts),
  /** `TrafficRecorder.recentTasks`. */
  RecentTasks: byId(amounts),
  Trends: byId(z.object({ Requests: amounts, Bytes: amounts })),
  /** Whether requests of some services or tasks are absent, because there are too many of them. */
  Overflow: z.object({ Services: z.boolean(), Tasks: z.boolean() }),
  /** The four lists of `TrafficRecorder.summaries`. */
  Totals: summaries,
  Routes: summaries,
  Ports: summaries,
  Outcomes: byId(outcomes),
  TaskUsage: byId(usage),
  /** `NodeUsage.others`. */
  OtherUsage: z
    .array(z.object({ Kind: userKindSchema, Name: userNameSchema, Usage: usage }))
    .readonly(),
  /** `TaskStats.OverlayConnections`, by task id. */
  OverlayConnections: byId(amount),
  Machine: z
    .object({ Usage: usage, Capacity: z.object({ Cpus: amount, MemoryBytes: amount }) })
    .nullable(),
})

/** The response of `GET /mesh/stats/self`. */
export type StatsReport = z.infer<typeof statsReportSchema>

/** Validates the response of `GET /mesh/stats/self/{service id}`: a `Load` for each step. */
export const historyReportSchema = z.array(amounts).max(1024).readonly()

const entriesOf = (loads: ReadonlyMap<string, Load>) =>
  [...loads].map(([id, load]) => [id, load.map(rounded)] as const)

/** Builds this node's report. */
export function toStatsReport(
  traffic: TrafficRecorder,
  usage: NodeUsage,
  OverlayConnections: StatsReport['OverlayConnections'],
): StatsReport {
  const { services, tasks } = traffic.current()
  const { overflow } = traffic
  return {
    Services: entriesOf(services),
    Tasks: entriesOf(tasks),
    RecentTasks: entriesOf(traffic.recentTasks()),
    Trends: traffic.trends(),
    Overflow: { Services: overflow.services, Tasks: overflow.tasks },
    ...traffic.summaries(),
    TaskUsage: [...usage.tasks],
    OtherUsage: usage.others,
    OverlayConnections,
    Machine: usage.machine,
  }
}
