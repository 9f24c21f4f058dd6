// Handlers for the last day of CPU and memory. None needs a leader.
import * as z from 'zod'
import { nodeById } from '#model/node.ts'
import { maxNamedUsers } from '#model/stats/overload.ts'
import type { UsagePeaks, UsageSeries, UsageStats } from '#model/stats/stats-api.ts'
import { usageStepMs, usageSteps } from '#model/stats/usage-history.ts'
import { figureSchema } from '#wire/ingress-counts.ts'
import { userKindSchema, userNameSchema } from '#wire/records.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { findObject, findService } from '../server/lookup.ts'
import { sendJson } from '../server/request-context.ts'

const StepSeconds = usageStepMs / 1000

const peaks = z.array(figureSchema.nullable()).max(usageSteps)
const seriesSchema = z.object({
  Total: peaks,
  Largest: z
    .array(z.object({ Kind: userKindSchema, Name: userNameSchema, Peaks: peaks }))
    .max(maxNamedUsers),
})
const schema: z.ZodType<UsagePeaks> = z.object({
  Cpus: seriesSchema,
  MemoryBytes: seriesSchema,
  RecordedSeconds: figureSchema.optional(),
})

/** `GET /mesh/stats/nodes/{id or name}/usage`: the last day of one machine. Only that node is asked. */
export const getNodeUsage: ApiHandler<'GET /mesh/stats/nodes/{}/usage'> = async (
  context,
  request,
) => {
  context.requireManager()
  const { catalog } = context.localView()
  const nameOf = ({ id }: { readonly id: string }): string => nodeById(catalog, id)?.name ?? ''
  const node = findObject(catalog, 'node', request.reference, nameOf)

  const { reports, missing } = await context.fanOut.collect({
    path: '/mesh/stats/usage/self',
    schema,
    local: () => localPeaks(context, null),
    only: node.id,
  })
  const [report = sumPeaks([])] = reports.values()
  sendJson(request, 200, {
    AtMs: context.deps.clock.nowMs(),
    StepSeconds,
    ...report,
    Missing: missing,
  })
}

/** `GET /mesh/stats/services/{id or name}/usage`: the last day of a service, summed over all nodes. */
export const getServiceUsage: ApiHandler<'GET /mesh/stats/services/{}/usage'> = async (
  context,
  request,
) => {
  context.requireManager()
  const view = context.localView()
  const service = findService(view, request.reference).body.Spec.Name
  const path = `/mesh/stats/usage/self?${new URLSearchParams({ service }).toString()}` as const
  const history = await context.fanOut.queryShared(
    { path, schema, local: () => localPeaks(context, service) },
    ({ reports, missing }) => ({
      AtMs: context.deps.clock.nowMs(),
      StepSeconds,
      ...sumPeaks([...reports.values()]),
      Partial: [...reports].flatMap(([id, { RecordedSeconds = Infinity }]) => {
        const Name = nodeById(view.catalog, id)?.name ?? id
        return RecordedSeconds < usageSteps * StepSeconds ? { Name, RecordedSeconds } : []
      }),
      Missing: missing,
    }),
  )
  sendJson(request, 200, history)
}

/** `GET /mesh/stats/usage/self?service=`: the last day of this machine, or of a service on it. Managers call it. */
export const reportUsage: ApiHandler<'GET /mesh/stats/usage/self'> = (context, request) => {
  sendJson(request, 200, localPeaks(context, request.query.get('service')))
}

function localPeaks({ deps }: ApiContext, service: string | null): UsagePeaks {
  const { history } = deps.recorder
  const nowMs = deps.clock.monotonicMs()
  return service === null ? history.ofMachine(nowMs) : history.ofService(service, nowMs)
}

/** Sums the nodes' totals. A step is null if no node has a peak for it. */
function sumPeaks(reports: readonly UsagePeaks[]): UsagePeaks {
  const seriesOf = (figure: keyof UsageStats): UsageSeries => {
    const Total = Array.from({ length: usageSteps }, (_, step) => {
      const known = reports.flatMap((report) => report[figure].Total[step] ?? [])
      return known.length === 0 ? null : known.reduce((sum, each) => sum + each)
    })
    return { Total, Largest: [] }
  }
  const RecordedSeconds = Math.max(
    0,
    ...reports.map((it) => it.RecordedSeconds ?? usageSteps * StepSeconds),
  )
  return { Cpus: seriesOf('Cpus'), MemoryBytes: seriesOf('MemoryBytes'), RecordedSeconds }
}
