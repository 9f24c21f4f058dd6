// The `node` commands.
import { oneLine, quote } from '#mesh/base/mesh-error.ts'
import { retryOutOfSequence } from '../../api-client/client-error.ts'
import type { ApiNode } from '#model/responses/objects.ts'
import type { NodeSpec } from '#model/docker.ts'
import { ifGiven, oneOf, parseAvailability, parsePairs } from '../flags/value-parsers.ts'
import { humanBytes } from '#model/formats/units.ts'
import { showNodeError } from '#model/node-errors.ts'
import { capitalize, genericResourceLines, labelLines, titled } from '../output/format.ts'
import {
  printListing,
  printObjects,
  type ListingOptions,
  type ListingRow,
} from '../output/listing.ts'
import { printTasks, type TaskListingOptions } from '../output/task-listing.ts'
import {
  forEachItem,
  inspectEach,
  nodeName,
  parseFilterFlags,
  printWarnings,
  removeEach,
  type Session,
} from '../session/session.ts'

const columns = {
  ID: 'ID',
  Hostname: 'HOSTNAME',
  Status: 'STATUS',
  Availability: 'AVAILABILITY',
  ManagerStatus: 'MANAGER STATUS',
  Runtime: 'RUNTIME',
  EngineVersion: 'ENGINE VERSION',
}

/**
 * `node ls`: lists the nodes. The columns PATHS and MESSAGE appear only if a node has something
 * in them.
 */
export async function listNodes(session: Session, flags: ListingOptions): Promise<void> {
  const { client, io } = session
  const [nodes, info] = await Promise.all([
    client.call('GET /nodes', { query: { filters: parseFilterFlags(flags.filter) } }),
    client.call('GET /info'),
  ])
  const sorted = [...nodes].sort((left, right) => (nodeName(left) < nodeName(right) ? -1 : 1))
  const rows = sorted.map((node) => rowOf(node, node.ID === info.Swarm.NodeID))
  const shown = {
    ...columns,
    ...(nodes.some(({ Mesh }) => Mesh?.Paths) && { Paths: 'PATHS' }),
    ...(nodes.some(({ Status }) => Status.Message) && { Message: 'MESSAGE' }),
  }
  printListing(io, shown, rows, flags)
}

function rowOf(node: ApiNode, isSelf: boolean): ListingRow {
  const { ManagerStatus: manager } = node
  const fields = {
    ID: node.ID,
    Self: String(isSelf),
    Hostname: nodeName(node),
    Status: capitalize(node.Status.State),
    Availability: capitalize(node.Spec.Availability),
    ManagerStatus: manager?.Leader === true ? 'Leader' : capitalize(manager?.Reachability ?? ''),
    Runtime: node.Description.Runtime ?? '',
    EngineVersion: node.Description.Engine?.EngineVersion ?? '',
    Address: node.Status.Addr,
    Paths: node.Mesh?.Paths ?? '',
    Message: node.Status.Message ?? '',
  }
  // Make it obvious that such a node runs tasks directly on the host.
  const Runtime = fields.Runtime === 'process' ? 'process (no containers)' : fields.Runtime
  return { fields, tableOverrides: { ID: isSelf ? `${node.ID} *` : node.ID, Runtime } }
}
/** `node inspect`: prints the nodes that exist, even if others are not found. */
export async function inspectNodes(
  session: Session,
  names: readonly string[],
  flags: { readonly pretty?: boolean; readonly format?: string },
): Promise<void> {
  const find = (name: string) => session.client.call('GET /nodes/{}', name)
  await inspectEach(names, session, find, (nodes) => {
    if (flags.pretty === true) for (const node of nodes) session.io.out(prettyNode(node))
    else printObjects(session.io, nodes, flags)
  })
}

function prettyNode(node: ApiNode): string {
  const { Description: description, ManagerStatus: manager, Spec: spec } = node
  const lines = [
    `ID:\t\t\t${node.ID}`,
    ...(spec.Name ? [`Name:\t\t\t${spec.Name}`] : []),
    ...labelLines('Labels:', spec.Labels),
    `Hostname:\t\t${description.Hostname}`,
    `Joined at:\t\t${node.CreatedAt}`,
    'Status:',
    ` State:\t\t\t${capitalize(node.Status.State)}`,
    ...(node.Status.Message ? [` Message:\t\t${node.Status.Message}`] : []),
    ` Availability:\t\t${capitalize(spec.Availability)}`,
    ` Address:\t\t${node.Status.Addr}`,
    ...(node.Mesh?.Paths ? [` Paths:\t\t${node.Mesh.Paths}`] : []),
    ...(manager === undefined
      ? []
      : [
          'Manager Status:',
          ` Address:\t\t${manager.Addr}`,
          ` Raft Status:\t\t${capitalize(manager.Reachability)}`,
          ` Leader:\t\t${manager.Leader === true ? 'Yes' : 'No'}`,
        ]),
    'Platform:',
    ` Operating System:\t${description.Platform.OS}`,
    ` Architecture:\t\t${description.Platform.Architecture}`,
    'Resources:',
    ` CPUs:\t\t\t${(description.Resources?.NanoCPUs ?? 0) / 1e9}`,
    ` Memory:\t\t${humanBytes(description.Resources?.MemoryBytes ?? 0)}`,
    ...genericResourceLines(' Generic:\t\t', description.Resources?.GenericResources),
    `Runtime:\t\t${description.Runtime ?? ''}`,
    `Engine Version:\t\t${description.Engine?.EngineVersion ?? ''}`,
    ...labelLines('Engine Labels:', description.Engine?.Labels),
    ...(node.Mesh?.IngressEngine ? [`Ingress Engine:\t\t${node.Mesh.IngressEngine}`] : []),
    ...(node.Mesh?.NetworkError
      ? [
          `Networks:\t\tunavailable: ${showNodeError(node.Mesh.NetworkError, node.Mesh.NetworkRemedy)}`,
        ]
      : []),
    ...(node.Mesh?.SecretsError
      ? [`Secrets:\t\tunavailable: ${quote(node.Mesh.SecretsError)}`]
      : []),
    ...conflictLines(node),
    ...(node.Mesh?.UdpBlocked ? ['UDP:\t\t\tblocked, reached by TCP'] : []),
  ]

  return `${lines.map(oneLine).join('\n')}\n`
}

/**
 * Formats the published ports that this node could not bind, as a section of `inspect --pretty`.
 */
function conflictLines({ Mesh }: ApiNode): string[] {
  const conflicts = Object.entries(Mesh?.PortConflicts ?? {})
  const lines = conflicts.map(
    ([port, reason]) => ` ${port}: ${showNodeError(reason, Mesh?.PortRemedies?.[port])}`,
  )
  return titled('Closed Ports:', lines)
}

/** `node ps`: lists the tasks on the named nodes, by default on the connected node. */
export async function listNodeTasks(
  session: Session,
  names: readonly string[],
  flags: TaskListingOptions,
): Promise<void> {
  const ids: string[] = []
  const references = names.length === 0 ? ['self'] : names
  await forEachItem(references, session, async (name) => {
    ids.push((await session.client.call('GET /nodes/{}', name)).ID)
  })
  const tasks = await session.client.call('GET /tasks', {
    query: { filters: { ...parseFilterFlags(flags.filter), node: ids } },
  })
  await printTasks(session, tasks, flags)
}

interface UpdateFlags {
  readonly detach?: boolean
  readonly role?: string
  readonly availability?: string
  readonly labelAdd?: readonly string[]
  readonly labelRm?: readonly string[]
}

export async function updateNode(
  session: Session,
  name: string,
  flags: UpdateFlags,
): Promise<void> {
  const { labelAdd = [], labelRm = [] } = flags
  const availability = ifGiven(flags.availability, parseAvailability)
  const role = ifGiven(flags.role, (text) => oneOf('--role', text, ['manager', 'worker']))
  const added = parsePairs('--label-add', labelAdd)

  const id = await retryOutOfSequence(async () => {
    const node = await session.client.call('GET /nodes/{}', name)
    const retained = Object.entries(node.Spec.Labels ?? {}).filter(
      ([key]) => !labelRm.includes(key),
    )
    const spec: NodeSpec = {
      ...node.Spec,
      Labels: { ...Object.fromEntries(retained), ...added },
      ...(availability === undefined ? {} : { Availability: availability }),
      ...(role === undefined ? {} : { Role: role }),
    }
    const change = { query: { version: node.Version.Index }, body: spec }
    printWarnings(session, await session.client.call('POST /nodes/{}/update', node.ID, change))
    return node.ID
  })
  session.io.out(`${name}\n`)

  if (availability === 'drain' && flags.detach !== true) {
    const { waitForDrainedVolumes } = await import('../volume/wait-transfer.ts')
    const { waitForEmptyNode } = await import('../rollout/wait-drain.ts')
    await waitForDrainedVolumes(session, id)
    await waitForEmptyNode(session, id)
  }
}

/**
 * `node promote` and `node demote`: sets the role of nodes. A node adopts its role once it has the
 * matching certificate.
 */
export async function changeRole(
  session: Session,
  names: readonly string[],
  role: 'manager' | 'worker',
): Promise<void> {
  await forEachItem(names, session, async (name) => {
    const isUnchanged = await retryOutOfSequence(async () => {
      const node = await session.client.call('GET /nodes/{}', name)
      if (node.Spec.Role === role) return true
      const spec = { ...node.Spec, Role: role }
      const change = { query: { version: node.Version.Index }, body: spec }
      printWarnings(session, await session.client.call('POST /nodes/{}/update', node.ID, change))
      return false
    })
    session.io.out(
      isUnchanged ? `Node ${name} is already a ${role}.\n` : roleChangedMessage(name, role),
    )
  })
}

const roleChangedMessage = (name: string, role: 'manager' | 'worker'): string =>
  role === 'manager'
    ? `Node ${name} promoted to a manager in the swarm.\n`
    : `Manager ${name} demoted in the swarm.\n`

/** `node rm`: removes nodes from the cluster. */
export async function removeNodes(
  session: Session,
  names: readonly string[],
  flags: { readonly force?: boolean },
): Promise<void> {
  await removeEach(names, session, async (name) =>
    printWarnings(
      session,
      await session.client.call('DELETE /nodes/{}', name, { query: { force: flags.force } }),
    ),
  )
}
