// Handlers for `/mesh/import`: what `meshctl swarm import` cannot learn from a manager of the Swarm.
import { isIPv4 } from 'node:net'
import * as z from 'zod'
import { guardsInLabels } from '#model/access/container-guards.ts'
import type { SwarmHostFacts } from '#model/cluster/swarm-import.ts'
import type { ApiNetwork } from '#model/responses/objects.ts'
import { readMountTable, sharedMountPointsOf } from '#node/volumes/mount-table.ts'
import { ownAddresses, ownNetworkId } from '#platform/runtime/own-network.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { sendJson } from '../server/request-context.ts'

const engineTimeoutMs = 8000
const nodeTimeoutMs = 10_000

const text = z.string().max(4096)
/** Validates a name that becomes part of a flag for the operator. */
const containerName = z
  .string()
  .regex(/^\w[\w.-]{0,255}$/)
  .catch('NAME')
const guardSchema = z.object({ Rule: z.string(), Priority: z.number(), EntryPoints: z.array(text) })
const factsSchema: z.ZodType<SwarmHostFacts> = z.object({
  Containers: z.array(z.object({ ID: text, VolumeTargets: z.array(text).max(256) })),
  StandAlone: z
    .array(
      z.object({
        Name: containerName,
        NetworkIDs: z.array(text).max(256),
        Guards: z.array(guardSchema).optional(),
      }),
    )
    .optional(),
  MountPoints: z.array(z.object({ Path: text, IsShared: z.boolean() })),
  GatewayBridge: z.ipv4().optional(),
})

interface HostContainerRow {
  readonly Id: string
  readonly Names?: readonly string[] | null
  readonly Labels?: Readonly<Record<string, string>> | null
  readonly NetworkSettings?: { Networks?: Record<string, { NetworkID: string }> | null } | null
  readonly Mounts?: readonly { Type: string; Destination: string }[] | null
}

/** Reads this machine's facts. If the engine fails, no container is listed, so none counts as known. */
async function readFacts({ engine }: ApiContext): Promise<SwarmHostFacts> {
  const containers = await engine
    ?.jsonWithin<HostContainerRow[]>('/containers/json', engineTimeoutMs)
    .catch(() => [])

  const { tasks = [], others = [] } = Object.groupBy(containers ?? [], ({ Labels }) =>
    Labels?.['com.docker.swarm.task.id'] ? 'tasks' : 'others',
  )
  const StandAlone = others.map(({ Id, Names, Labels, NetworkSettings }) => ({
    // A link adds a name of the form `/PARENT/ALIAS`.
    Name: Names?.find((name) => name.lastIndexOf('/') === 0)?.slice(1) ?? Id,
    NetworkIDs: Object.values(NetworkSettings?.Networks ?? {}).map(({ NetworkID }) => NetworkID),
    Guards: guardsInLabels(Labels ?? {}),
  }))
  const Containers = tasks.map(({ Id, Mounts }) => ({
    ID: Id,
    VolumeTargets: (Mounts ?? []).flatMap((it) => (it.Type === 'volume' ? it.Destination : [])),
  }))

  const bridge = await engine
    ?.jsonWithin<Partial<ApiNetwork>>('/networks/docker_gwbridge', engineTimeoutMs)
    .catch(() => null)
  const GatewayBridge = bridge?.IPAM?.Config?.map(({ Gateway = '' }) => Gateway).find(isIPv4)
  return {
    Containers,
    StandAlone,
    GatewayBridge,
    MountPoints: sharedMountPointsOf(await readMountTable()),
  }
}

/** `GET /mesh/import/self`: this machine's facts. Managers call it on every node. */
export const reportImportFacts: ApiHandler<'GET /mesh/import/self'> = async (context, request) => {
  const Network = { ID: ownNetworkId(), Addresses: ownAddresses() }
  sendJson(request, 200, { ...(await readFacts(context)), Network })
}

/** `GET /mesh/import`: the facts of each node that responds. */
export const listImportFacts: ApiHandler<'GET /mesh/import'> = async (context, request) => {
  context.requireManager()
  const outcomes = await context.fanOut.queryAll({
    path: '/mesh/import/self',
    schema: factsSchema,
    timeoutMs: nodeTimeoutMs,
    local: () => readFacts(context),
  })
  const facts = outcomes.flatMap(([{ id }, outcome]) =>
    'value' in outcome ? { ...outcome.value, NodeID: id } : [],
  )
  sendJson(request, 200, facts)
}
