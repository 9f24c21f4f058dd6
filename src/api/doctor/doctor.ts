// Handlers for `/mesh/doctor`.
import { createPublicKey } from 'node:crypto'
import * as z from 'zod'
import { assembleReport, runCheck } from '#manager/health/diagnose.ts'
import { judgeReachability } from '#manager/health/reachability-rules.ts'
import type { DoctorReport } from '#model/diagnosis/report.ts'
import { expiriesOf } from '#manager/notify/expiries.ts'
import { sleep } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { asData, isFault, printable } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { earliestExpiryMs } from '#mesh/identity/certificate-authority.ts'
import { certifiedKeyType, keyTypeOf } from '#mesh/identity/key-types.ts'
import { listRestrictedServices } from '#model/calls/enforcement.ts'
import { reportCertificates } from '#model/certificates/certificate-report.ts'
import { accountKeyOf } from '#model/certificates/edge-keys.ts'
import { demandOf } from '#model/certificates/order-plan.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import { diskFaultOf } from '#model/cluster/disk-fault.ts'
import { edgeSettingsOf } from '#model/cluster/edge.ts'
import { refusedNameOf } from '#model/cluster/node-names.ts'
import { maxObservedSwarmServices } from '#model/cluster/swarm-import.ts'
import { userCaOf } from '#model/cluster/user.ts'
import {
  clusterPortKinds,
  engineDefects,
  maxObservedImageVolumes,
  processNames,
  routingFaultKinds,
  type Examination,
  type NodeObservation,
  type NodeResult,
} from '#model/diagnosis/observations.ts'
import { transitionOf } from '#model/diagnosis/transition.ts'
import { diskPressureOf } from '#model/disk/pressure.ts'
import { describeImages } from '#model/images/report.ts'
import { networksOf } from '#model/network.ts'
import { nodesOf } from '#model/node.ts'
import { isPresent, presenceOf } from '#model/observed.ts'
import { servicesOf } from '#model/service.ts'
import { hasJustWoken } from '#model/traffic/sleep.ts'
import { replicasOf, trafficStateOf } from '#model/traffic/state.ts'
import { remedySchema } from '#wire/remedy-schema.ts'
import { programNeedsOf } from '#manager/backup/planning/program-problems.ts'
import { allProgramNeeds, type ProgramNeed } from '#model/backup/programs.ts'
import { backupTargetsOf } from '#model/backup/target.ts'
import { probePrograms } from '#node/copy/versions.ts'
import { observeNode, observeRaft } from '#node/doctor/observe-node.ts'
import { failingControllers } from '#platform/runtime/controller.ts'
import { mapInSlices } from '#platform/runtime/slices.ts'
import {
  bouncerCountsSchema,
  figureSchema,
  ingressErrorsSchema,
  loadCountsSchema,
} from '#wire/ingress-counts.ts'
import { programProblemsSchema } from '../backup/programs.ts'
import { examineLego } from '../certificates/lego-checks.ts'
import { hasFileWatcher } from '../edge/file-watcher.ts'
import { examineRoutes } from '../edge/route-list.ts'
import { collectCalls } from '../networks/calls.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { conflict } from '../server/api-error.ts'
import { sendJson, sendSlowJson } from '../server/request-context.ts'
import { supersededError } from '../server/superseded-error.ts'
import { doctorChecks } from './checks.ts'
import { filteredPortsSchema } from './firewall.ts'
import { observedPartsOf, slowQueryLimits } from './node-access.ts'
import { askInTurns, orderTurns } from './turns.ts'

/** Validates a text that its reader quotes, and leaves it unchanged. */
const record = z.string().max(4096)
const text = record.overwrite((value) => asData(printable(value)))
const error = text.nullable()

/**
 * Validates the name of a firewall zone or entry. It becomes part of a command that the operator
 * runs, so it must have no shell syntax.
 */
const firewallName = z.string().regex(/^[\w+./-]{1,128}$/)
const word = (placeholder: string) =>
  z
    .string()
    .regex(/^(?!-)[\w+./@:-]{0,256}$/)
    .catch(placeholder)
const port = z
  .string()
  .regex(/^\d{1,5}\/[a-z]{3,4}$/)
  .catch('PORT')
const node = word('NODE')
const containerName = z
  .string()
  .regex(/^[a-zA-Z0-9][\w.-]*$/)
  .max(4096)
const firewallSchema = z.discriminatedUnion('name', [
  z.object({ name: z.literal('ufw') }),
  z.object({
    name: z.literal('firewalld'),
    clientZone: firewallName,
    peerZones: z.array(firewallName),
    bridgeZone: firewallName,
    closedBridges: z.array(z.object({ zone: firewallName, entry: firewallName })),
  }),
])

const peerProbeSchema = z.object({
  node,
  kind: z.enum(clusterPortKinds),
  port,
  error,
  isTimeout: z.boolean().exactOptional(),
})

/** What a manager accepts of another node's observation. */
export const observationSchema: z.ZodType<NodeObservation> = z.object({
  version: text,
  engine: z
    .object({
      version: text,
      error: record.nullable(),
      remedy: remedySchema,
      defect: z.enum(engineDefects).exactOptional(),
    })
    .nullable(),
  kernel: z.object({
    overlayError: record.nullable(),
    overlayRemedy: remedySchema,
    secretsError: record.nullable(),
    lacksForwarding: z.boolean(),
    conntrackUsage: z.number(),
  }),
  firewall: firewallSchema.optional(),
  filteredPorts: filteredPortsSchema.nullable(),
  load: loadCountsSchema.optional(),
  bouncers: bouncerCountsSchema.optional(),
  refusingTargets: z.array(text).max(256),
  gatewayErrors: ingressErrorsSchema,
  disks: z.array(
    z.object({
      use: z.enum(['meshd', 'engine']),
      path: text,
      freeBytes: z.number(),
      totalBytes: z.number(),
      freeInodes: z.number().nullable(),
    }),
  ),
  imageVolumes: z
    .array(z.object({ task: word('TASK'), path: record, hasFiles: z.boolean() }))
    .max(maxObservedImageVolumes),
  standalone: z.object({ error, detached: z.array(containerName).max(32) }).optional(),
  swarmServices: z
    .array(
      z.object({
        name: word('SERVICE'),
        stack: word('STACK'),
        state: z.enum(['running', 'moving', 'returning']),
      }),
    )
    .max(maxObservedSwarmServices)
    .optional(),
  cleanupError: text.optional(),
  snapshotError: text.optional(),
  keptLogError: text.optional(),
  hasFileWatcher: z.boolean().optional(),
  pausedMs: figureSchema,
  unmeasured: z.array(text).max(32),
  traits: z.array(text).max(32),
  failing: z.array(text).max(32).optional(),
  backupProblems: z
    .array(z.object({ target: text, text: record, remedy: remedySchema }))
    .max(16)
    .optional(),
  programProblems: programProblemsSchema.optional(),
  raft: z.object({ isLeader: z.boolean(), appliedIndex: z.number() }),
  certificate: z.object({ notBeforeMs: z.int().min(0), notAfterMs: z.int().min(0).max(8e15) }),
  peers: z.array(peerProbeSchema).max(1024),
  ownPorts: z.array(peerProbeSchema).max(clusterPortKinds.length),
  ports: z
    .array(
      z.object({
        port,
        service: word('SERVICE'),
        bindError: record.nullable(),
        bindRemedy: remedySchema,
        isPartlyBound: z.boolean().exactOptional(),
        wakesService: z.boolean().exactOptional(),
        missingAddresses: z.array(text).exactOptional(),
        takenAddress: z
          .object({ address: word('ADDRESS'), by: word('NAME'), from: word('NAME') })
          .exactOptional(),
        connectError: error,
        tasks: z.number(),
        closedTarget: z.number().nullable(),
        taskError: error,
      }),
    )
    .nullable(),
  peerPorts: z.array(z.object({ node, port, error })),
  overlays: z.array(
    z.object({
      network: text,
      skipped: error,
      dnsError: error,
      vipError: error,
      paths: z.array(z.object({ node, error })),
    }),
  ),
  ingress: z
    .object({
      isMeantConfined: z.boolean(),
      uid: z.int(),
      capabilityCount: z.int(),
      hasNoNewPrivs: z.boolean(),
      hasFilter: z.boolean(),
      hasLandlock: z.boolean(),
      hasRestrictedRings: z.boolean(),
      error: record.nullable(),
      remedy: remedySchema,
    })
    .exactOptional(),
  programs: z
    .object({ hasFilter: z.boolean(), hasLandlock: z.boolean(), hasMounts: z.boolean() })
    .or(z.literal('unknown'))
    .nullable(),
  exposedTokenFile: word('FILE').exactOptional(),
  processes: z
    .array(
      z.object({
        name: z.enum(processNames),
        replaced: z.array(text).max(16).nullable(),
        lacksNettle: z.boolean().exactOptional(),
      }),
    )
    .max(32),
  accessLog: z
    .object({ path: text, isFailing: z.boolean(), lostLines: z.int(), reason: error })
    .exactOptional(),
  historyError: text.exactOptional(),
  mtu: z
    .object({
      lossyPaths: z
        .array(z.object({ node, device: word('DEVICE'), mtu: z.int(), workingMtu: z.int() }))
        .max(1024),
      packetLoss: z
        .array(z.object({ node, percent: z.int().min(0).max(100) }))
        .max(1024)
        .exactOptional(),
      bridge: z
        .object({ name: word('NETWORK'), mtu: z.int(), device: text, deviceMtu: z.int() })
        .nullable(),
    })
    .exactOptional(),
  routingFaults: z
    .array(z.object({ kind: z.enum(routingFaultKinds), network: text, gateway: text }))
    .max(1024),
})

/**
 * Validates a node's observation with its timestamps: the node's wall clock when it received the
 * request, and when it responded.
 */
const responseSchema = z.object({
  startedAtMs: figureSchema,
  endedAtMs: figureSchema,
  observation: observationSchema,
})

type TimedObservation = z.infer<typeof responseSchema>

/** Returns a function whose concurrent calls for one API share the result of the first. */
function shared<T>(run: (context: ApiContext) => Promise<T>) {
  const running = new WeakMap<ApiContext, Promise<T>>()
  return (context: ApiContext): Promise<T> =>
    running.getOrInsertComputed(context, () => run(context).finally(() => running.delete(context)))
}

const probe = shared(async (context) => {
  const [observed, backupProblems] = await Promise.all([
    observeNode(observedPartsOf(context)),
    context.deps.probeTargets(),
  ])
  return { ...observed, backupProblems }
})

/**
 * How long before the request a pause of this daemon is still reported. The other nodes may begin
 * their probes this much earlier, as when the request waited out a pause.
 */
const probeLeadMs = 1000

/** What the examining manager wants of a node. */
interface ObservationRequest {
  /** The Raft index that a manager first tries to reach. */
  readonly appliedIndex: number
  /** The programs to check. Starting them all takes a quarter of an observation's CPU time. */
  readonly programs: readonly ProgramNeed[]
}

/**
 * Runs the doctor's probes on this node. Concurrent requests share the probes, but not the wait for
 * the Raft index, because an earlier request waits for a lower index.
 */
async function observe(
  context: ApiContext,
  { appliedIndex, programs }: ObservationRequest,
): Promise<TimedObservation> {
  const parts = observedPartsOf(context)
  const startedAtMs = parts.clock.nowMs()
  const sinceMs = parts.clock.monotonicMs() - probeLeadMs
  const [probed, raft, programProblems] = await Promise.all([
    probe(context),
    observeRaft(parts, appliedIndex),
    probePrograms(programs),
  ])
  const { cleanup, snapshots, savedLogs } = context.deps
  const [cleanupError, snapshotError, keptLogError] = [cleanup, snapshots, savedLogs].map((part) =>
    part.error?.slice(0, 1024),
  )
  const observation = {
    ...probed,
    raft,
    programProblems,
    standalone: context.engine?.relay?.observation,
    cleanupError,
    snapshotError,
    keptLogError,
    hasFileWatcher: hasFileWatcher(context),
    failing: failingControllers(),
    pausedMs: Math.round(context.deps.eventLoopDelayMs(parts.clock.monotonicMs() - sinceMs)),
  }
  return { startedAtMs, endedAtMs: parts.clock.nowMs(), observation }
}

/** Examines the cluster and runs the checks. Returns null if this node's role has changed meanwhile. */
async function diagnose(context: ApiContext): Promise<DoctorReport | null> {
  // A demotion replaces the catalog by a worker's projection, which a manager's checks cannot read.
  const wasManager = context.isManager
  const hasSameRole = (): boolean => context.isManager === wasManager

  const examination = await examine(context)
  const reachability = judgeReachability(examination)
  const outcomes = await mapInSlices(doctorChecks, (check) =>
    hasSameRole() ? runCheck(check, examination, reachability) : [],
  )
  return hasSameRole() ? assembleReport(outcomes.flat(), examination, reachability) : null
}

const report = shared(async (context) => {
  const result = (await diagnose(context)) ?? (await diagnose(context))
  if (result !== null) return result
  throw conflict('cannot examine the cluster', 'the role of this node keeps changing', 'try again')
})

export const sendReport: ApiHandler<'GET /mesh/doctor'> = async (context, request) => {
  const examined = await report(context)
  // The advice would be for a cluster that has ended, also if this node has learnt that only now.
  const { statement } = context.deps.succession
  if (statement !== null) throw supersededError(statement)
  sendJson(request, 200, examined)
}

/**
 * `GET /mesh/doctor/self?index=N&programs=restic,rsync`: the results of the doctor's probes on this
 * node. Without `programs`, it checks them all.
 */
export const sendObservation: ApiHandler<'GET /mesh/doctor/self'> = (context, request) => {
  const appliedIndex = Number(request.query.get('index')) || 0
  const asked = request.query.get('programs')?.split(',') ?? allProgramNeeds
  const programs = allProgramNeeds.filter((need) => asked.includes(need))
  return sendSlowJson(request, observe(context, { appliedIndex, programs }))
}

/**
 * Wait before the doctor judges a node that refused its request. The node may just have restarted,
 * and its gossip says so within this time.
 */
const gossipDelayMs = 1500

async function examine(context: ApiContext): Promise<Examination> {
  const { catalog, observed } = context.localView()
  // The catalog goes on changing while the nodes are examined.
  const appliedIndex = catalog.index
  const contacts = new Map(observed.contacts)
  const beganAtMs = context.deps.clock.nowMs()
  const nodes = nodesOf(catalog)
  const transitions = new Map(nodes.map(({ id }) => [id, transitionOf(observed, id, beganAtMs)]))

  // The queries run at the same time.
  const { isManager } = context
  const turns = orderTurns(context.localView(), context.deps.node.self, context.deps.random)
  const needsOf = programNeedsOf(catalog, backupTargetsOf(catalog))
  const asking = askInTurns(turns, context.deps.clock, (id) =>
    askNode(context, id, { appliedIndex, programs: needsOf(id) }),
  )
  const images = isManager ? examineImages(context) : undefined
  const lego = isManager ? examineLego(context) : undefined
  const calls =
    isManager && listRestrictedServices(catalog).length > 0 ? collectCalls(context) : undefined
  const quorum = isManager ? hasQuorum(context) : null

  const results = await asking
  const isUndecided = ([id, result]: [NodeId, NodeResult]): boolean =>
    result.kind === 'silent' && !result.isSlow && isPresent(presenceOf(observed, id))
  if ([...results].some(isUndecided)) {
    await sleep(context.deps.clock, gossipDelayMs)
  }

  const examined = nodes.map(({ id, name, role }) => {
    const result: NodeResult = results.get(id) ?? { kind: 'out-of-time' }
    const isFollowing = contacts.get(id)?.isFollowing !== false
    const diskFault = diskFaultOf(observed, id)
    const refusedName = refusedNameOf({ catalog, observed }, id)
    const diskPressure = diskPressureOf(observed, id)
    const transition =
      transitionOf(observed, id, context.deps.clock.nowMs()) ??
      (isPresent(presenceOf(observed, id)) ? transitions.get(id) : undefined)
    const raft = { isFollowing, isVoter: context.localView().observed.voters?.has(id) }
    return { id, name, role, ...raft, diskFault, diskPressure, refusedName, transition, result }
  })

  const nowMs = context.deps.clock.nowMs()
  const cluster = clusterOf(catalog)?.body
  // A worker's projection has only parts of services and certificates.
  const services = context.isManager ? servicesOf(catalog) : []
  const activeServices = (): string[] =>
    services
      .filter((one) => {
        const state = trafficStateOf(catalog, one.id)
        if (state.Sleep && hasJustWoken(state.Sleep, context.deps.clock.nowMs())) return false
        return one.mode.kind === 'global' || replicasOf(state, one) > 0
      })
      .map(({ name }) => name)

  return {
    nowMs,
    self: context.deps.node.self,
    clusterId: context.deps.node.clusterId,
    nodes: examined.sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true })),
    hasQuorum: await quorum,
    appliedIndex,
    caNotAfterMs: earliestExpiryMs([cluster?.CaCertificatePem, cluster?.CaIntermediatePem]),
    caKeyType: cluster && certifiedKeyType(cluster.CaCertificatePem),
    ...keyTypesInUse(catalog),
    expiries: isManager ? expiriesOf(catalog) : undefined,
    edgeCertificates: context.isManager
      ? reportCertificates(catalog, demandOf({ ...context.localView(), catalog }), nowMs)
      : [],
    routes: examineRoutes(
      context.localView(),
      context.deps.failingServers(),
      context.deps.node.self,
    ),
    networks: networksOf(catalog).flatMap(({ name, isIngress }) => (isIngress ? [] : name)),
    lego: await lego,
    images: await images,
    calls: await calls,
    view: context.localView(),
    activeServices: activeServices(),
  }
}

async function examineImages(context: ApiContext): Promise<Examination['images']> {
  if (context.localView().catalog.list('image').length === 0) return undefined
  const managers = await context.deps.blobs.inventories()
  return { images: describeImages(context.localView().catalog, managers), managers }
}

/** Whether a linearizable read succeeds. It tries twice, because an election can fail one read. */
function hasQuorum(context: ApiContext): Promise<boolean> {
  return context
    .linearizableView()
    .catch((error: unknown) =>
      isFault(error, 'raft/no-leader') ? context.linearizableView() : Promise.reject(error),
    )
    .then(
      () => true,
      () => false,
    )
}

/** Makes a node run its probes. */
async function askNode(
  context: ApiContext,
  id: NodeId,
  { appliedIndex, programs }: ObservationRequest,
): Promise<NodeResult> {
  if (id === context.deps.node.self) {
    const { observation } = await observe(context, { appliedIndex: 0, programs })
    return { kind: 'observed', observation, clock: { aheadMs: 0, uncertaintyMs: 0 } }
  }
  if (!context.isManager) return { kind: 'skipped' }

  const [result, isForeign] = await Promise.all([
    context.fanOut.queryRemote(id, {
      ...slowQueryLimits,
      path: `/mesh/doctor/self?index=${appliedIndex}&programs=${programs.join()}`,
      schema: responseSchema,
    }),
    context.deps.succession.isForeign(id),
  ])
  if ('error' in result) return { kind: 'silent', ...result, ...(isForeign && { isForeign }) }
  const { startedAtMs, endedAtMs, observation } = result.value

  // The offset and the round-trip delay, as in NTP (RFC 5905 §8).
  const outboundMs = startedAtMs - result.sentAtMs
  const inboundMs = result.receivedAtMs - endedAtMs
  const clock = {
    aheadMs: (outboundMs - inboundMs) / 2,
    uncertaintyMs: (outboundMs + inboundMs) / 2,
  }
  return { kind: 'observed', observation, clock }
}

/** Returns the key types of the users' CA and of the ACME account, as far as the cluster uses them. */
function keyTypesInUse(
  catalog: CatalogReader,
): Pick<Examination, 'userCaKeyType' | 'accountKeyType'> {
  const userCa = catalog.list('user').length > 0 ? userCaOf(catalog) : undefined
  const accountKeyPem = edgeSettingsOf(catalog)?.Acme && accountKeyOf(catalog)
  return {
    userCaKeyType: userCa && certifiedKeyType(userCa.CertificatePem),
    accountKeyType: accountKeyPem && keyTypeOf(createPublicKey(accountKeyPem)),
  }
}
