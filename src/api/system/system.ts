// The system endpoints, which every node serves without a leader. A hung engine delays them by a few seconds
// at most.
import { describeFamilyGap, explainCutOff, isOutboundOnly } from '#model/diagnosis/paths.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import type { NodeDescription } from '#model/docker.ts'
import { nodeById } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { tasksOfNode } from '#model/task.ts'
import type { ApiInfo, MeshInfo } from '#model/responses/system.ts'
import { findPushedImage, manifestMediaType, manifestOf } from '#model/images/image.ts'
import type { ApiWarning } from '#model/warnings.ts'
import { clusterValueFilterFor } from '../auth/readers.ts'
import { requireVisibleImage } from '../images/images.ts'
import { specWarnings } from '../cluster/swarm-spec.ts'
import { findCluster, renderCluster } from '../cluster/swarm.ts'
import { mergedInfo, mergedVersion, sendPing } from './system-info.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { ApiError } from '../server/api-error.ts'
import { asStored, listObjects } from '../server/lookup.ts'
import { apiAddress, isTaskRunning } from '../server/render.ts'
import { apiVersion, minApiVersion, sendJson } from '../server/request-context.ts'

const architectures: Readonly<Record<string, string>> = { x86_64: 'amd64', aarch64: 'arm64' }

export const handlePing: ApiHandler<'GET /_ping'> = (context, { res }) => {
  return sendPing(res, context.engine, context.isManager ? 'active/manager' : 'active/worker')
}

/** `GET /version`: meshd's version, merged with the engine's. */
export const getVersion: ApiHandler<'GET /version'> = async (context, request) => {
  const { deps } = context
  const { Platform } = descriptionOf(context, context.localView())
  const arch = architectures[Platform.Architecture] ?? Platform.Architecture
  const details = {
    ApiVersion: apiVersion,
    MinAPIVersion: minApiVersion,
    Os: Platform.OS,
    Arch: arch,
  }
  const meshdFields = {
    Platform: { Name: 'meshd' },
    Components: [{ Name: 'meshd', Version: deps.version, Details: details }],
    Version: deps.version,
    ...details,
    GitCommit: '',
    GoVersion: '',
    KernelVersion: '',
    BuildTime: '',
  }
  sendJson(request, 200, await mergedVersion(context.engine, meshdFields))
}

/** `GET /info`, from this node's local view. `Mesh.Stale` marks it as possibly out of date. */
export const getInfo: ApiHandler<'GET /info'> = async (context, request) => {
  const { deps } = context
  const view = context.localView()
  const description = descriptionOf(context, view)
  const tasks = tasksOfNode(view.catalog, deps.node.self)
  const running = tasks.filter((task) => isTaskRunning(task, view)).length
  const { leader } = deps.node.leader()

  const meshdFields = {
    ID: deps.node.self,
    Name: description.Hostname,
    ServerVersion: deps.version,
    Containers: tasks.length,
    ContainersRunning: running,
    ContainersPaused: 0,
    ContainersStopped: tasks.length - running,
    Images: 0,
    Driver: deps.engine.runtime,
    DriverStatus: [],
    SystemTime: formatRfc3339(deps.clock.nowMs()),
    OperatingSystem: description.Platform.OS,
    OSType: description.Platform.OS,
    Architecture: description.Platform.Architecture,
    NCPU: Math.round(description.Resources.NanoCPUs / 1e9),
    MemTotal: description.Resources.MemoryBytes,
    Labels: Object.entries(description.Engine.Labels ?? {}).map(
      ([key, value]) => `${key}=${value}`,
    ),
    ...engineCapabilities,
    Swarm: renderSwarmInfo(context, view),
    Mesh: {
      Version: deps.version,
      Tasks: tasks.length,
      TasksRunning: running,
      Stale: true,
      CatalogIndex: view.catalog.index,
      Leader: leader,
      Runtime: deps.engine.runtime,
    } satisfies MeshInfo,
  }
  const warnings = clusterWarnings(view, deps.node.self)
  const url = request.req.url ?? '/info'
  const show = clusterValueFilterFor(view.catalog, request)
  sendJson(request, 200, show(await mergedInfo(context.engine, url, meshdFields, warnings)))
}

/** Warnings about settings, blocked UDP and clock skew. */
function clusterWarnings(view: ClusterView, self: string): ApiWarning[] {
  const { observed } = view
  const warnings = specWarnings(findCluster(view)?.body.Spec ?? {}).map((text): ApiWarning => ({
    Code: 'unused-setting',
    Text: `WARNING: ${text}`,
  }))
  for (const { id, meta, isUdpBlocked } of observed.members.values()) {
    const aheadMs = observed.contacts.get(id)?.clockAheadMs ?? 0
    if (isUdpBlocked === true && !isOutboundOnly(view, id) && !describeFamilyGap(view, self, id)) {
      warnings.push(udpWarning(meta.name, meta.gossipAddress))
    }
    if (aheadMs !== 0) warnings.push(clockWarning(meta.name, aheadMs))
  }
  const own = nodeById(view.catalog, self)
  if (own?.mesh.OutboundOnly) {
    const cutOff = explainCutOff(view, own.id)
    const Text =
      cutOff === null
        ? outboundOnlyWarning
        : `WARNING: this node is outbound only and ${cutOff.problem}: ${cutOff.remedy}`
    warnings.push({ Code: 'outbound-only', Text })
  }
  return warnings
}

const outboundOnlyWarning =
  'WARNING: this node is outbound only, because the manager could not dial it when it joined. It is reached ' +
  'through connections that it opens, and cannot be promoted. If it is not behind NAT, check --advertise-addr and the firewall'

const udpWarning = (name: string, address: string): string =>
  `WARNING: UDP is blocked between this node and ${name} (${address}): ` +
  'open that port in both directions'

const clockWarning = (name: string, aheadMs: number): string =>
  `WARNING: the clock of ${name} is ${Math.abs(aheadMs) / 1000} s ` +
  `${aheadMs > 0 ? 'ahead of' : 'behind'} this node's: synchronise the clocks, for example with NTP`

/**
 * Stand-in values for the engine's part of `/info`. Docker's CLI prints a warning for each of these
 * fields that is missing.
 */
const engineCapabilities = {
  MemoryLimit: true,
  SwapLimit: true,
  CpuCfsPeriod: true,
  CpuCfsQuota: true,
  CPUShares: true,
  CPUSet: true,
  PidsLimit: true,
  IPv4Forwarding: true,
  OomKillDisable: true,
  Plugins: { Volume: [], Network: [], Authorization: null, Log: [] },
  Runtimes: {},
  DefaultRuntime: '',
  SecurityOptions: [],
  LoggingDriver: '',
  CgroupDriver: '',
}

function renderSwarmInfo(context: ApiContext, view: ClusterView): ApiInfo['Swarm'] {
  const { deps } = context
  const nodes = listObjects(view.catalog, 'node')
  const managers = nodes.filter(({ body }) => body.Spec.Role === 'manager')
  const cluster = findCluster(view)
  return {
    NodeID: deps.node.self,
    NodeAddr: deps.advertiseAddress,
    LocalNodeState: 'active',
    ControlAvailable: context.isManager,
    Error: '',
    RemoteManagers: managers.map(({ id, body }) => ({ NodeID: id, Addr: apiAddress(body) })),
    Nodes: nodes.length,
    Managers: managers.length,
    Cluster: cluster === null || !context.isManager ? undefined : renderCluster(cluster, deps),
  }
}

function descriptionOf(context: ApiContext, view: ClusterView): NodeDescription {
  const { self } = context.deps.node
  const stored = view.catalog.get('node', self)
  if (stored !== undefined) return asStored('node', stored).body.Description
  return view.observed.nodes.get(self)?.description ?? placeholderDescription(context)
}

/**
 * An empty description of this node. It is used just after a worker starts, until its first catalog
 * projection arrives.
 */
const placeholderDescription = (context: ApiContext): NodeDescription => ({
  Hostname: '',
  Platform: { Architecture: '', OS: 'linux' },
  Resources: { NanoCPUs: 0, MemoryBytes: 0 },
  Engine: { EngineVersion: context.deps.version },
  Runtime: context.deps.engine.runtime,
})

const builtInImagePattern = /^(?:docker\.io\/)?meshd\/whoami(?::|@|$)/

/**
 * `GET /distribution/{name}/json`: resolves the digest of a pushed image, and that of any other
 * through the local engine.
 *
 * @throws ApiError 404 without an engine, and for the built-in image, which is in no registry.
 *   Docker's CLI then prints a warning and uses the image by name.
 */
export const inspectDistribution: ApiHandler<'GET /distribution/{*}/json'> = async (
  context,
  request,
) => {
  const { req, res, reference } = request
  const { engine, deps } = context
  // The push may have gone to another manager. Without a quorum, the local catalog must do.
  if (deps.node.leader().leader !== null) await context.linearizableView().catch(() => {})
  requireVisibleImage(context, request)
  const pushed = findPushedImage(context.localView().catalog, reference)
  if (pushed !== undefined) {
    const size = manifestOf(pushed).length
    const Descriptor = { mediaType: manifestMediaType, digest: pushed.Digest, size }
    return sendJson(request, 200, { Descriptor, Platforms: [pushed.Platform] })
  }
  const isBuiltIn = builtInImagePattern.test(reference)
  if (!isBuiltIn && engine !== null) return engine.forward(req, res)
  throw new ApiError({
    status: 404,
    code: 'api/no-registry',
    what: `no digest of ${reference} is known`,
    why: isBuiltIn
      ? 'the image is built in, and each node builds it locally'
      : 'this node has no container engine to query a registry, so each node resolves the name itself',
  })
}
