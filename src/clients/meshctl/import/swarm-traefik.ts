// Puts the edge in front of the Swarm's Traefik, and gives Traefik its ports back.
import { X509Certificate } from 'node:crypto'
import { isInRanges, parseIpRange } from '#mesh/base/ip-address.ts'
import type { PortConfig, ServiceSpec } from '#model/docker.ts'
import { sectionOf } from '#model/edge/import/deployment.ts'
import { hasImportedTraefik, isBuiltInEntryPoint, type EdgeFallback } from '#model/edge/settings.ts'
import { withoutKeys } from '#model/edge/traefik/dynamic-file.ts'
import { groupEntries, OptionReader, type OptionEntry } from '#model/edge/traefik/options.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { ApiService } from '#model/responses/objects.ts'
import { engineRange } from '#model/task-addresses.ts'
import { defaultUpdateConfig } from '#model/task-spec.ts'
import { addCertificates } from '../edge/edge.ts'
import { findTraefik, isTraefikImage } from '../edge/find-traefik.ts'
import {
  describeSource,
  planImport,
  readStatic,
  storedFormOf,
  type ImportPlan,
} from '../edge/import-plan.ts'
import { errorsOf } from '../rollout/convergence.ts'
import { nodeName, type Session } from '../session/session.ts'
import { referencesIn, referencesTo } from './links.ts'
import type { BothSides, MoveReport } from './plan.ts'
import {
  markOf,
  stoppedSpec,
  unmarked,
  withConstraints,
  withMark,
  type TaskPlace,
} from '../swarm/import-mark.ts'
import { hostOf, isReady, type SwarmClient } from './swarm.ts'
import { hostsIn, isRunning, localDataOf, mayRun, pinTo, placesOf } from './volumes.ts'

/**
 * The base of the ports that Traefik publishes behind the edge: port 80 becomes 18080, or the next
 * free port.
 */
const portOffset = 18_000
/**
 * The limit on the age and on the idle time of Traefik's connections. A connection that stayed open
 * would keep a host with Traefik.
 */
const keepAliveMs = 4000
/**
 * The time that a replaced Traefik container gets for its last requests. It is short, because a
 * stopping Traefik holds its ports but accepts nothing.
 */
const stopSeconds = 1

/**
 * The plan's note about the outage while Traefik restarts. The engine binds a port while it starts
 * a container, and Traefik listens before it has read its routes.
 */
export const restartNote =
  'while Traefik restarts, its sites refuse connections and then answer 404, for a few seconds in all'

const hostPortsOf = (holder?: { readonly Ports?: readonly PortConfig[] }): Set<number> =>
  new Set(holder?.Ports?.flatMap((it) => (it.PublishMode === 'host' && it.PublishedPort) || []))

/** Whether a service is a Traefik, also with an image of its own. */
export function isTraefik({ Spec }: ApiService): boolean {
  const { Image, Command = [], Args = [], Env = [] } = Spec.TaskTemplate.ContainerSpec
  const provider = /^(?:--|traefik_)providers[._](?:swarm|docker)/i
  return isTraefikImage(Image) || [...Command, ...Args, ...Env].some((it) => provider.test(it))
}

/** The Swarm's Traefik during a move. `plan` must precede the methods that change something. */
export class SwarmTraefik {
  /** Traefik's service spec as it was before any import. */
  readonly spec: ServiceSpec
  /** How long a connection may still bring Traefik requests for a host that has moved. */
  drainMs = 0
  /** How long Traefik may take to notice a task. */
  refreshMs = 0
  readonly #service: ApiService
  readonly #session: Session
  readonly #swarm: SwarmClient
  readonly #sides: BothSides
  readonly #places: readonly TaskPlace[]
  #staticOptions: readonly unknown[] = []
  #imported: ImportPlan | undefined
  /**
   * Traefik's new spec and the edge's fallback, which `moveBehindEdge` applies. Absent if Traefik
   * is behind the edge already.
   */
  #change: { readonly spec: ServiceSpec; readonly Fallback: EdgeFallback } | undefined

  constructor(service: ApiService, session: Session, swarm: SwarmClient, sides: BothSides) {
    const { there, here } = sides
    this.spec = unmarked(service).Spec
    this.#service = service
    this.#session = session
    this.#swarm = swarm
    this.#sides = sides
    const running = there.tasks.filter((it) => it.ServiceID === service.ID && isRunning(it))
    // A new deployment of Traefik removes the mark, and fails on the ports that the edge holds.
    const servers = here.nodes.filter(({ ID }) =>
      here.edge.Fallback?.Servers.some(({ Node }) => Node === ID),
    )
    const known = servers.map((node) => ({ slot: 1, hostname: hostOf(node) }))
    this.#places =
      markOf(service)?.places ?? (known.length > 0 ? known : placesOf(running, there.nodes))
  }

  /** Whether Traefik's options or middlewares name a service, as they do a socket proxy or a login. */
  needs(spec: ServiceSpec): boolean {
    const http = this.#imported?.settings.Dynamic?.['http'] as { middlewares?: object } | undefined
    const { edge } = this.#sides.here
    const needed = referencesIn([
      this.spec,
      this.#staticOptions,
      http?.middlewares,
      edge.EntryPointDefaults,
    ])
    return referencesTo(spec, edge).some((it) => needed.includes(it))
  }

  /** Reads Traefik's configuration, and reports what must change. */
  async plan(report: MoveReport): Promise<void> {
    const { Name, EndpointSpec, TaskTemplate: task } = this.spec
    const { there, here } = this.#sides
    const found = await findTraefik(this.#session, this.#swarm.engine, [this.#service.ID])
    const { source, entries } = await readStatic(found, [])
    this.#staticOptions = entries
    this.#imported = await planImport(found, [])

    const phase = markOf(this.#service)?.phase
    const unread = this.#imported.unreadFiles
    if (phase !== 'moved') report.risks.push(...unread.map((text) => `${Name}: ${text}`))
    if (
      this.#imported.certificates.some(({ ChainPem }) =>
        /[*,]/.test(new X509Certificate(ChainPem).subjectAltName ?? ''),
      )
    ) {
      report.notes.push(
        'if hosts on both sides share a certificate, a browser that goes from one to the other may get 404 for some seconds',
      )
    }

    // Choose a free host port in place of each port that the edge takes.
    const ports = EndpointSpec?.Ports ?? []
    const taken = new Set(
      [...there.services.map(unmarked), ...here.services]
        .flatMap(({ Spec }) => Spec.EndpointSpec?.Ports ?? [])
        .map((it) => it.PublishedPort),
    )
    const moved = here.edge.EntryPoints.filter((it) => isBuiltInEntryPoint(it.Name)).flatMap(
      ({ Name: name, Port }) => {
        const port = ports.find((it) => it.PublishedPort === Port && it.Protocol !== 'udp')
        let PublishedPort = portOffset + (Port % 1000)
        while (taken.has(PublishedPort)) PublishedPort += 1
        taken.add(PublishedPort)
        return port
          ? { name, from: Port, port: { ...port, PublishedPort, PublishMode: 'host' } as const }
          : []
      },
    )

    // Find the options that Traefik needs to trust the nodes.
    const hosts = hostsIn(this.#places)
    const servers = here.nodes.filter((it) => isReady(it) && hosts.includes(hostOf(it)))
    // The engine may give a connection from its own machine the address of a bridge.
    const gateways = servers
      .flatMap(({ Mesh }) => Mesh.BridgeSubnets ?? [])
      .map((it) => engineRange(it).gateway)
    const sources = new Set([...here.nodes.map(({ Status }) => Status.Addr), ...gateways].sort())
    const missing = this.#findMissingOptions(
      entries,
      moved.map(({ port }) => port),
      [...sources],
      report,
    )

    const isEditable = source.kind !== 'file'
    const options = new OptionReader('', entries)
    const refresh = options.section('providers.swarm')
      ? 'providers.swarm.refreshSeconds'
      : 'providers.docker.swarmModeRefreshSeconds'
    if (isEditable) missing.set(refresh, '1000ms')
    this.refreshMs =
      (isEditable ? 1000 : (options.durationMs(refresh.toLowerCase()) ?? 15_000)) +
      (options.durationMs('providers.providersthrottleduration') ?? 2000)

    const Nodes = here.nodes.map(({ ID }) => ID)
    const isTrusted = Nodes.every((id) => here.edge.Fallback?.Nodes.includes(id))
    const isUp = there.tasks.some((it) => it.ServiceID === this.#service.ID && isRunning(it))
    if (phase === 'behind-edge' && here.edge.Enabled && isTrusted && isUp) return

    if (moved.length === 0) {
      report.obstacles.push(
        `${Name} must publish the edge's ports; repeat \`meshctl edge import ${Name}\` without --entrypoint-add`,
      )
    }
    if (hosts.length === 0 || hosts.length < this.#places.length) {
      report.obstacles.push(`${Name} must run, with at most one task on a node`)
    }
    const lines = [...missing].map(([path, value]) => `\n    ${path}=${value}`).join('')
    if (!isEditable && missing.size > 0) {
      report.obstacles.push(
        `${Name} would see the edge in place of its clients, or keep their connections; add the options above to ${describeSource(source)}`,
      )
    }

    // Build Traefik's spec for its time behind the edge.
    const field = source.kind === 'flags' ? 'Args' : 'Env'
    const added = [...missing].map(([path, value]) =>
      field === 'Args'
        ? `--${path}=${value}`
        : `TRAEFIK_${path.replaceAll('.', '_').toUpperCase()}=${value}`,
    )
    // This also drops UDP on these ports, because HTTP/3 would lead past the edge.
    const kept = ports.filter((it) => !moved.some(({ from }) => from === it.PublishedPort))
    const ContainerSpec = {
      ...task.ContainerSpec,
      [field]: [...(task.ContainerSpec[field] ?? []), ...added],
    }
    const changed = this.#withRestart(
      {
        ...withConstraints(
          { ...this.spec, TaskTemplate: { ...task, ContainerSpec } },
          pinTo(hosts, this.spec, there.nodes),
        ),
        EndpointSpec: { ...EndpointSpec, Ports: [...kept, ...moved.map(({ port }) => port)] },
      },
      this.#service,
    )

    this.#change = {
      spec: withMark(this.spec, changed, { phase: 'behind-edge', places: this.#places, added }),
      Fallback: {
        Servers: servers.map(({ ID, Status }) => ({ Node: ID, Address: Status.Addr })),
        Ports: Object.fromEntries(moved.map(({ name, port }) => [name, port.PublishedPort])),
        Nodes,
        Services: here.edge.Fallback?.Services ?? [],
      },
    }

    const to = moved.map(({ port }) => port.PublishedPort).join(', ')
    report.steps.push(
      `give ports ${moved.map(({ from }) => from).join(', ')} to the edge, and restart ${Name} behind it on ${to}${lines && `, with${lines}`}`,
    )
    report.notes.push(
      `ports ${to} of ${hosts.join(', ')} must be open to the nodes; meshd refuses everyone else`,
      restartNote,
    )
  }

  /** Reports a difference from the edge's copy of Traefik's guards. A move can take weeks. */
  checkGuards({ risks }: MoveReport): void {
    const { edge } = this.#sides.here
    if (this.#imported === undefined || !hasImportedTraefik(edge)) return
    const own = storedFormOf(this.#imported.settings)
    const pairs = {
      'dynamic files': own.Dynamic ? [withoutKeys(own.Dynamic), edge.Dynamic] : [],
      labels: [own.TraefikLabels, edge.TraefikLabels],
      'entry points': [own.EntryPointDefaults, edge.EntryPointDefaults],
    }
    for (const [name, [there = {}, here = {}]] of Object.entries(pairs)) {
      if (!jsonEqual(there, here)) {
        risks.push(
          `Traefik's ${name} differ from the edge's, so a site may lose a guard; repeat \`meshctl edge import ${this.spec.Name}\``,
        )
      }
    }
  }

  /** Returns the options that Traefik's entry points on these ports lack behind the edge, by path. */
  #findMissingOptions(
    entries: readonly OptionEntry[],
    ports: readonly PortConfig[],
    sources: readonly string[],
    { notes }: MoveReport,
  ): Map<string, string> {
    const missing = new Map<string, string>()
    const isOld = /:v?2\.(?:\d|10)\b/.test(this.spec.TaskTemplate.ContainerSpec.Image)
    if (isOld) {
      notes.push('before 2.11, Traefik keeps a busy connection open, which gets 404 after the move')
    }
    const limits = [
      'transport.respondingTimeouts.idleTimeout',
      ...(isOld ? [] : ['transport.keepAliveMaxTime']),
    ]

    for (const [name, group] of groupEntries(sectionOf(entries, 'entrypoints'))) {
      const options = new OptionReader('', group)
      const port = Number(/:(\d+)(?:\/tcp)?$/i.exec(options.text('address'))?.[1])
      if (!ports.some(({ TargetPort }) => TargetPort === port)) continue

      const trusted = options.list('proxyprotocol.trustedips')
      const ranges = trusted.flatMap((it) => parseIpRange(it) ?? [])
      const untrusted = sources.filter((address) => !isInRanges(address, ranges))
      if (untrusted.length > 0 && !options.flag('proxyprotocol.insecure')) {
        missing.set(
          `entryPoints.${name}.proxyProtocol.trustedIPs`,
          [...trusted, ...untrusted].join(),
        )
      }

      let drainMs = 0
      for (const path of limits) {
        const ms = options.durationMs(path.toLowerCase()) || Infinity
        if (ms > keepAliveMs) missing.set(`entryPoints.${name}.${path}`, `${keepAliveMs / 1000}s`)
        drainMs += Math.min(ms, keepAliveMs)
      }
      this.drainMs = Math.max(this.drainMs, drainMs)
    }
    return missing
  }

  /**
   * Returns `spec` with an update config that restarts all tasks at once. The new tasks start first
   * if they fit beside the current tasks, so that the ports close only briefly.
   */
  #withRestart(spec: ServiceSpec, current: ApiService): ServiceSpec {
    const fits =
      hostPortsOf(spec.EndpointSpec).isDisjointFrom(hostPortsOf(current.Spec.EndpointSpec)) &&
      !spec.TaskTemplate.Placement?.MaxReplicas
    const Order = fits ? 'start-first' : 'stop-first'
    return { ...spec, UpdateConfig: { ...defaultUpdateConfig, Parallelism: 0, Order } }
  }

  /** Gives the edge Traefik's current certificates, and its ports. If that fails, Traefik keeps them. */
  async moveBehindEdge(): Promise<void> {
    const { client, io } = this.#session
    await addCertificates(this.#session, this.#imported?.certificates ?? [])
    if (this.#change === undefined) return this.#awaitTasks(this.#service.Spec)

    const { spec, Fallback } = this.#change
    const { Nodes } = await client.call('POST /mesh/edge', { body: {} })
    const unserved = this.#sides.here.nodes.find(
      (it) => Fallback.Servers.some(({ Node }) => Node === it.ID) && !Nodes.includes(nodeName(it)),
    )
    if (unserved !== undefined) {
      throw new Error(
        `${hostOf(unserved)} runs Traefik, but does not meet the edge's constraints; give it the role and the labels that it has in the Swarm`,
      )
    }

    // A node must not pass clients to a Traefik that does not trust it yet.
    const phase = markOf(this.#service)?.phase
    const isBehind = phase === 'behind-edge'
    const body = { Enabled: true, Fallback }
    if (!isBehind) await client.call('POST /mesh/edge', { body })
    await this.#swarm.update(this.#service.ID, () => spec)
    await this.#awaitTasks(spec).catch(async (error: unknown) => {
      if (phase === undefined && !this.#sides.here.edge.Fallback) await this.returnPorts()
      throw error
    })
    if (isBehind) await client.call('POST /mesh/edge', { body })
    io.out(`${spec.Name} runs behind the edge\n`)
  }

  /** Waits until only the tasks of this spec run, which their ports and options show. */
  #awaitTasks({ Name, TaskTemplate, EndpointSpec }: ServiceSpec): Promise<void> {
    const optionsOf = ({ ContainerSpec: { Args = [], Env = [] } }: typeof TaskTemplate) =>
      [Args, Env].join()

    return this.#swarm.wait(`${Name} does not run on its new ports`, async () => {
      const tasks = await this.#swarm.tasksOf(this.#service.ID)
      const ready = this.#sides.there.nodes.filter(isReady)
      const live = tasks.filter((it) => mayRun(it) && ready.some(({ ID }) => ID === it.NodeID))
      const old = live.filter((it) => it.DesiredState === 'shutdown')
      for (const { Status } of old) {
        await this.#swarm
          .post(`/containers/${Status.ContainerStatus?.ContainerID}/stop`, undefined, {
            t: stopSeconds,
          })
          .catch(() => null)
      }

      const current = tasks.filter(
        (it) =>
          isRunning(it) &&
          optionsOf(it.Spec) === optionsOf(TaskTemplate) &&
          hostPortsOf(EndpointSpec).isSubsetOf(hostPortsOf(it.Status.PortStatus)),
      )
      const wanted = this.#places.filter(({ hostname }) =>
        ready.map(hostOf).includes(hostname),
      ).length
      // With start-first, the Swarm tells the old task to stop only some time after the new task runs.
      const isReplaced =
        old.length === 0 && live.filter(isRunning).every((it) => current.includes(it))
      if (isReplaced && current.length >= Math.max(1, wanted)) return []
      return [`${current.length} of ${wanted} tasks run`, ...errorsOf(tasks)]
    })
  }

  /** Sends the hosts of these services to Traefik, or lets the edge serve them. */
  async route(names: readonly string[], side: 'swarm' | 'meshd'): Promise<void> {
    const { client } = this.#session
    const { Fallback } = await client.call('GET /mesh/edge', { query: { brief: true } })
    if (!Fallback) return
    const others = Fallback.Services.filter((name) => !names.includes(name))
    const Services = side === 'swarm' ? [...others, ...names] : others
    await client.call('POST /mesh/edge', { body: { Fallback: { ...Fallback, Services } } })
  }

  /** Lets the edge serve every host, and stops Traefik once its connections have ended. */
  async retire(): Promise<void> {
    await this.#session.client.call('POST /mesh/edge', { body: { RemovesFallback: true } })
    await this.#swarm.pause(this.drainMs)
    await this.#swarm.update(this.#service.ID, (it) => stoppedSpec(it, 'moved', this.#places))
    this.#session.io.out(`the edge serves every host, and ${this.spec.Name} is stopped\n`)
  }

  /** Disables the edge, and restarts Traefik as it was, on the nodes that have its files. */
  async returnPorts(): Promise<void> {
    const places = this.#places
    const hosts = localDataOf(this.spec).length > 0 ? hostsIn(places) : []
    const spec = withConstraints(this.spec, pinTo(hosts, this.spec, this.#sides.there.nodes))
    await this.#session.client.call('POST /mesh/edge', {
      body: { Enabled: false, RemovesFallback: true },
    })
    await this.#swarm.update(this.#service.ID, (current) =>
      withMark(spec, this.#withRestart(spec, current), { phase: 'returning', places }),
    )
    await this.#awaitTasks(spec)
    await this.#swarm.update(this.#service.ID, () => spec)
    this.#session.io.out(`the edge is disabled, and ${spec.Name} has its ports again\n`)
  }
}
