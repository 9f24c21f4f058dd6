// Describes the Traefik that a Compose file, a container or a service defines.
import type { ContainerInspectInfo, NetworkInspectInfo, PortMap } from 'dockerode'
import { existsSync, statSync } from 'node:fs'
import { posix } from 'node:path'
import {
  isShellScript,
  type TraefikDeployment,
  type TraefikPort,
} from '../../traefik-import/deployment.ts'
import type { TraefikReach } from '#model/edge/settings.ts'
import { keyValueMap } from '#model/formats/key-value.ts'
import type { ApiData, ApiNode, ApiService } from '#model/responses/objects.ts'
import { bridgeGatewayOf } from '#model/task-addresses.ts'
import { parseDaemonAddress } from '../../api-client/daemon-address.ts'
import { HttpClient } from '../../api-client/http-client.ts'
import { loadProject } from '../../compose/load.ts'
import type { ComposeProject } from '../../compose/project.ts'
import type { ComposeService } from '../../compose/schema/compose-file.ts'
import { Diagnostics, formatDiagnostic, type Diagnostic } from '../../compose/syntax/diagnostics.ts'
import { unmarked } from '../swarm/import-mark.ts'
import {
  CommandError,
  exitCodes,
  invalidValue,
  toCommandError,
  usageError,
} from '../session/command-error.ts'
import { readCredentials } from '../session/connection.ts'
import type { CliIo, Session } from '../session/session.ts'
import { ProjectFiles } from '../stack/project-files.ts'
import {
  containerFiles,
  mountedFiles,
  readTraefikProcess,
  type ConfigFiles,
  type ConfigMount,
} from '../edge/config-files.ts'
import { findDockerHost } from './docker-host.ts'

/** A Traefik with the means to read its files. */
export interface FoundTraefik extends TraefikDeployment {
  /** What messages call this Traefik, such as `container traefik`. */
  readonly name: string
  /** Whether it is a service of a real Swarm, whose other services the edge cannot serve yet. */
  readonly isInSwarm?: boolean
  readonly workingDirectory: string
  readonly files: ConfigFiles
  /** The paths of a service's configs and secrets. They never change, and no mount of the host has them. */
  readonly immutablePaths?: readonly string[]
  /** Returns the container of this Traefik on the engine, running or not. */
  readonly findContainer: () => Promise<ListedContainer | null>
  /** Returns its networks, the bridges among them, and the other bridges of the engine. */
  readonly findNetworks: () => Promise<
    Omit<TraefikReach, 'Providers'> & { readonly ownBridges: TraefikReach['OtherBridges'] }
  >
}

interface ListedContainer {
  readonly Id: string
  readonly Labels?: Readonly<Record<string, string>>
  readonly HostConfig?: { readonly NetworkMode?: string | undefined }
  readonly NetworkSettings?: { readonly Networks: Readonly<Record<string, unknown>> | null }
}

/** Connects to the engine that `docker` would use without a context. */
export function openEngine({ env }: CliIo): HttpClient {
  const host = env['DOCKER_HOST'] || 'unix:///var/run/docker.sock'
  const folder = env['DOCKER_TLS_VERIFY'] ? env['DOCKER_CERT_PATH'] : undefined
  const address = parseDaemonAddress(host, {
    port: folder ? 2376 : 2375,
    path: '/var/run/docker.sock',
  })
  if (address === null) throw invalidValue('DOCKER_HOST', host)
  return new HttpClient([{ ...address, ...(folder && { tls: readCredentials(folder) }) }])
}

/** Reads an object of the engine, in the engine's own API version. */
export const getFromEngine = <T>(engine: HttpClient, path: string, query = {}): Promise<T> =>
  engine.call({ method: 'GET', path, query, isUnversioned: true })

const isFile = (word: string): boolean =>
  word === '-' || /\.ya?ml$/i.test(word) || (existsSync(word) && !statSync(word).isDirectory())

/**
 * Finds the Traefik that the command line names: in Compose files, on the engine, or in the
 * cluster.
 *
 * @param words - Compose files, which the name of one of their services may follow, or the name of
 *   a container or a service.
 * @throws CommandError if there is no such Traefik.
 */
export async function findTraefik(
  session: Session,
  engine: HttpClient,
  words: readonly string[],
): Promise<FoundTraefik> {
  const traefik = await locateTraefik(session, engine, words)
  const findNode = async () => (await findNodeOf(session, engine, traefik))?.ID ?? null
  return {
    ...traefik,
    async findNetworks() {
      const container = await traefik.findContainer()
      const DockerHost = container && (await findDockerHost(engine, container.Id, findNode))
      return { ...(await traefik.findNetworks()), ...(DockerHost && { DockerHost }) }
    },
  }
}

async function locateTraefik(
  { io, client }: Session,
  engine: HttpClient,
  words: readonly string[],
): Promise<FoundTraefik> {
  const [name, ...others] = words.filter((word) => !isFile(word))
  if (others.length > 0) throw usageError('name only one Traefik')
  if (words.some(isFile)) return fromFiles(io, engine, words.filter(isFile), name)

  // Try a container, then a service of the engine's Swarm, then a service of the cluster.
  const id = encodeURIComponent(name ?? '')
  const reasons = new Set<string>()
  const orNull = (error: unknown): null => {
    reasons.add(toCommandError(error).text.what)
    return null
  }
  const container = await getFromEngine<ContainerInspectInfo>(
    engine,
    `/containers/${id}/json`,
  ).catch(orNull)
  if (container !== null) return fromContainer(engine, container)

  const inSwarm = await getFromEngine<ApiService>(engine, `/services/${id}`).catch(orNull)
  if (inSwarm !== null) {
    const found = await fromService(engine, unmarked(inSwarm), (path) =>
      getFromEngine(engine, path),
    )
    // The Docker host may be meshd itself.
    const own = await client.call('GET /services/{}', inSwarm.ID).catch(orNull)
    return { ...found, isInSwarm: own === null }
  }

  const service = await client.call('GET /services/{}', name ?? '').catch(orNull)
  if (service !== null) {
    return fromService(engine, service, (path) =>
      path.startsWith('/configs/')
        ? client.call('GET /configs/{}', posix.basename(path))
        : client.call('GET /networks/{}', posix.basename(path)),
    )
  }

  throw new CommandError(exitCodes.notFound, {
    what: `there is no file, container or service ${name}`,
    why: [...reasons].join('; '),
    hint: "run this on Traefik's machine, or set DOCKER_HOST",
  })
}

/** Returns a Traefik that a shell has started with the flags and variables of its process, if they can be read. */
export async function withProcessFlags(
  engine: HttpClient,
  traefik: FoundTraefik,
): Promise<FoundTraefik> {
  const container = isShellScript(traefik.args) ? await traefik.findContainer() : null
  const running = container && (await readTraefikProcess(engine, container.Id).catch(() => null))
  return { ...traefik, ...running }
}

/**
 * Returns the node on which Traefik ran, or null if that is not certain. A wrong node would
 * expose its containers, so the machine on which a file lies is no evidence.
 */
export async function findNodeOf(
  { client }: Session,
  engine: HttpClient,
  traefik: FoundTraefik,
): Promise<ApiNode | null> {
  const nodes = await client.call('GET /nodes')
  const info = (await traefik.findContainer())
    ? await getFromEngine<{ Name: string }>(engine, '/info')
    : null
  const [node, other] = nodes.filter(
    ({ Description }) => info === null || Description.Hostname === info.Name,
  )
  return node?.Description.Runtime === 'docker' && other === undefined ? node : null
}

/** Whether a network driver lets clients reach every port of a container, published or not. */
const isOpenNetwork = (driver: string | undefined): boolean =>
  /^(?:host|macvlan|ipvlan)$/.test(driver ?? '')
/** Whether an image is Traefik's official one, from any registry. */
export const isTraefikImage = (image: string): boolean => /(?:^|\/)traefik(?:[:@]|$)/.test(image)

function mountOf(target: string, volume?: string, source?: string): ConfigMount {
  const name = source ? `${source}, which is not on this machine` : `the volume ${volume}`
  return { target, name, source }
}

/** The newest container on this engine that has all labels of one of the lists. */
async function containerByLabels(
  engine: HttpClient,
  ...lists: string[][]
): Promise<ListedContainer | null> {
  for (const label of lists) {
    const query = { all: true, filters: JSON.stringify({ label }) }
    const [found] = await getFromEngine<ListedContainer[]>(engine, '/containers/json', query).catch(
      () => [],
    )
    if (found !== undefined) return found
  }
  return null
}

/**
 * Returns a reader of Traefik's files, which reads the mounts on this machine and asks Traefik's
 * container for the rest. Without a container, the first error stands.
 */
function filesOf(
  engine: HttpClient,
  image: string,
  mounts: ConfigMount[],
  findContainer: FoundTraefik['findContainer'],
): ConfigFiles {
  // Another image may hold a configuration.
  const all = isTraefikImage(image) ? mounts : [...mounts, { target: '/', name: 'its image' }]
  const ask = <T>(call: (files: ConfigFiles) => Promise<T>): Promise<T> =>
    call(mountedFiles(all)).catch(async (error: unknown) => {
      const container = await findContainer()
      if (container === null) throw error
      return call(containerFiles(engine, container.Id))
    })
  return { read: (path) => ask((it) => it.read(path)), list: (path) => ask((it) => it.list(path)) }
}

async function isOpenOnEngine(engine: HttpClient, name: string): Promise<boolean> {
  const path = `/networks/${encodeURIComponent(name)}`
  return isOpenNetwork(
    (await getFromEngine<{ Driver: string }>(engine, path).catch(() => null))?.Driver,
  )
}

/** Lists the networks of a container, or of the container whose network stack it uses. */
async function networksOfContainer(
  engine: HttpClient,
  container: ListedContainer,
): Promise<string[]> {
  const [, id] = /^container:(.+)$/.exec(container.HostConfig?.NetworkMode ?? '') ?? []
  const owner = id
    ? await getFromEngine<ListedContainer>(engine, `/containers/${id}/json`).catch(() => null)
    : container
  return Object.keys(owner?.NetworkSettings?.Networks ?? {})
}

/** Lists the networks that a Compose file gives a service, by the engine's names. */
function networksInFile(service: ComposeService, project: ComposeProject): string[] {
  const [, key] = /^service:(.+)$/.exec(service.network_mode ?? '') ?? []
  const { network_mode: mode, networks = {} } = project.services[key ?? ''] ?? service
  if (mode) return mode.includes(':') ? [] : [mode]
  return Object.keys(networks).map((it) => project.networks[it]?.name ?? it)
}

/** Returns Traefik's networks with the subnets of the engine's bridges. */
async function withBridges(
  engine: HttpClient,
  names: readonly string[],
): ReturnType<FoundTraefik['findNetworks']> {
  const all = await getFromEngine<NetworkInspectInfo[]>(engine, '/networks').catch(() => [])
  const bridges = all
    .filter(({ Driver }) => Driver === 'bridge')
    .flatMap(({ Name, IPAM }) =>
      (IPAM?.Config ?? []).flatMap((config) =>
        config.Subnet ? { Name, Subnet: config.Subnet, Gateway: bridgeGatewayOf(config) } : [],
      ),
    )
  return {
    Networks: names.filter((name) => name !== 'ingress' && name !== 'none'),
    OtherBridges: bridges.filter(({ Name }) => !names.includes(Name)),
    ownBridges: bridges.filter(({ Name }) => names.includes(Name)),
  }
}

async function fromContainer(
  engine: HttpClient,
  container: ContainerInspectInfo,
): Promise<FoundTraefik> {
  const { Id, Name, Args, Path, Config, HostConfig, NetworkSettings } = container
  const service = Config.Labels?.['com.docker.swarm.service.name']
  if (service !== undefined) {
    throw usageError(
      `${Name.slice(1)} is a task, which lacks the ports and labels of its service`,
      `name the service ${service}`,
    )
  }

  const areOpen = await Promise.all(
    Object.keys(NetworkSettings.Networks ?? {}).map((name) => isOpenOnEngine(engine, name)),
  )
  const portMap: PortMap = HostConfig.PortBindings ?? {}
  const ports = Object.entries(portMap).flatMap(([port, bindings]) =>
    (bindings ?? []).map(({ HostIp = '', HostPort = '' }) => ({
      target: Number.parseInt(port),
      published: Number.parseInt(HostPort),
      protocol: port.split('/')[1] ?? 'tcp',
      address: HostIp,
    })),
  )

  return {
    name: `container ${Name.slice(1)}`,
    image: Config.Image,
    args: [Path, ...Args],
    env: keyValueMap(Config.Env ?? []),
    ports: areOpen.includes(true) ? null : ports.filter(({ published }) => published > 0),
    constraints: [],
    serviceLabels: {},
    containerLabels: Config.Labels ?? {},
    workingDirectory: Config.WorkingDir || '/',
    files: containerFiles(engine, Id),
    findContainer: async () => container,
    findNetworks: async () => withBridges(engine, await networksOfContainer(engine, container)),
  }
}

/**
 * Describes the Traefik that a service runs.
 *
 * @param fetch - Returns a config or a network of the service's cluster, by its path in the API.
 */
async function fromService(
  engine: HttpClient,
  { ID, Spec }: ApiService,
  fetch: (path: string) => Promise<unknown>,
): Promise<FoundTraefik> {
  const { ContainerSpec: spec, Networks = [], Placement } = Spec.TaskTemplate
  const mounts = (spec.Mounts ?? []).map(({ Type, Source, Target }) =>
    mountOf(Target, Source, Type === 'bind' ? Source : undefined),
  )
  const grants: ConfigMount[] = []
  for (const { SecretName, File } of spec.Secrets ?? []) {
    grants.push({
      target: posix.resolve('/run/secrets', File?.Name ?? SecretName),
      name: `the secret ${SecretName}`,
    })
  }
  for (const { ConfigID, ConfigName, File } of spec.Configs ?? []) {
    const { Data = '' } = ((await fetch(`/configs/${ConfigID}`)) as ApiData).Spec
    const content = Buffer.from(Data, 'base64').toString()
    grants.push({ target: posix.resolve('/', File?.Name ?? ConfigName), name: ConfigName, content })
  }

  const networks = await Promise.all(
    Networks.map(({ Target }) =>
      fetch(`/networks/${Target}`).catch(() => ({ Name: Target, Driver: Target })),
    ),
  )
  const isOpen = networks.some((it) => isOpenNetwork((it as { Driver: string }).Driver))
  const ports = (Spec.EndpointSpec?.Ports ?? []).filter(({ PublishedPort }) => PublishedPort)

  const findContainer = () => containerByLabels(engine, [`com.docker.swarm.service.id=${ID}`])
  return {
    name: `service ${Spec.Name}`,
    image: spec.Image,
    args: [...(spec.Command ?? []), ...(spec.Args ?? [])],
    env: keyValueMap(spec.Env ?? []),
    ports: isOpen
      ? null
      : ports.map((port) => ({
          target: port.TargetPort,
          published: port.PublishedPort ?? 0,
          protocol: port.Protocol ?? 'tcp',
          address: '',
        })),
    constraints: ports.every(({ PublishMode }) => PublishMode === 'host')
      ? (Placement?.Constraints ?? [])
      : [],
    serviceLabels: Spec.Labels ?? {},
    containerLabels: spec.Labels ?? {},
    workingDirectory: spec.Dir || '/',
    files: filesOf(engine, spec.Image, [...mounts, ...grants], findContainer),
    immutablePaths: grants.map(({ target }) => target),
    findContainer,
    findNetworks: () =>
      withBridges(
        engine,
        networks.map((it) => (it as { Name: string }).Name),
      ),
  }
}

/**
 * Loads a Compose project with the services of all its profiles.
 *
 * @throws CommandError if a file is missing or invalid.
 */
export async function loadComposeFiles(
  io: CliIo,
  files: readonly string[],
): Promise<{ project: ComposeProject; warnings: readonly Diagnostic[] }> {
  const diagnostics = new Diagnostics({ omitsDifferences: true })
  const envFiles = io.env['COMPOSE_ENV_FILES']?.split(',')
  const readFile = await new ProjectFiles().open(io, { files, envFiles }, diagnostics)
  const options = {
    files,
    envFiles,
    readFile,
    env: io.env,
    workingDirectory: process.cwd(),
    profiles: ['*'],
    // The import creates no network.
    isHarmless: ({ key }: Diagnostic) => /^services\..+\.networks\b/.test(key),
  }
  const project = loadProject(options, diagnostics)
  if (project === null) {
    const what = diagnostics.errors.slice(0, 20).map((it) => formatDiagnostic(it, process.cwd()))
    const hint = "name the Compose or stack file that defines Traefik, or Traefik's container"
    throw new CommandError(exitCodes.error, { what: what.join('\nerror: '), hint })
  }
  return { project, warnings: diagnostics.warnings }
}

/** Chooses Traefik's service: by the given name, else by its image, else by the name `traefik`. */
function chooseService(
  project: ComposeProject,
  files: readonly string[],
  wanted: string | undefined,
): [string, ComposeService] {
  const all = Object.entries(project.services)
  const byImage = all.filter(([, { image = '' }]) => isTraefikImage(image))
  const [found, ...others] =
    wanted === undefined && byImage.length > 0
      ? byImage
      : all.filter(([key]) => key === (wanted ?? 'traefik'))
  if (found === undefined || others.length > 0) {
    const hint = `add its name, as in \`meshctl edge import ${files.join(' ')} ${found?.[0] ?? 'SERVICE'}\``
    throw usageError(
      `${files.join(', ')} defines ${found ? 'more than one Traefik' : `no ${wanted ?? 'Traefik'}`}`,
      hint,
    )
  }
  return found
}

/** Describes the Traefik that Compose files define. */
async function fromFiles(
  io: CliIo,
  engine: HttpClient,
  files: readonly string[],
  wanted: string | undefined,
): Promise<FoundTraefik> {
  const { project, warnings } = await loadComposeFiles(io, files)
  const [key, service] = chooseService(project, files, wanted)

  // The other warnings concern the file as a stack.
  for (const warning of warnings) {
    if (warning.key.startsWith(`services.${key}.`) && warning.kind === 'unset-variable') {
      io.err(`warning: ${formatDiagnostic(warning, process.cwd())}\n`)
    }
  }

  const {
    image = '',
    deploy,
    network_mode: mode,
    networks = {},
    environment = {},
    ports = [],
  } = service
  const areOpen = await Promise.all(
    Object.keys(networks).map(async (one) => {
      const { name = one, driver, external } = project.networks[one] ?? {}
      return isOpenNetwork(driver) || name === 'host' || (external && isOpenOnEngine(engine, name))
    }),
  )

  const findContainer = () =>
    containerByLabels(
      engine,
      [`com.docker.compose.project=${project.name}`, `com.docker.compose.service=${key}`],
      [`com.docker.swarm.service.name=${project.name}_${key}`],
    )
  const container = await findContainer()
  checkAllFilesNamed(files, container)
  // A container may have been connected to more networks than its file names.
  const connected = container ? await networksOfContainer(engine, container) : []

  // Compose binds the files of configs and secrets, but a Swarm copies them.
  const { volumes, grants } = mountsOf(service, project)
  const mounts = [...volumes, ...grants]
  const isTask = container?.Labels?.['com.docker.swarm.service.id'] !== undefined

  return {
    name: `service ${key} of ${files.join(', ')}`,
    image,
    args: [...(service.entrypoint ?? []), ...(service.command ?? [])],
    env: Object.fromEntries(
      Object.entries(environment).flatMap(([name, value]) =>
        value === null ? [] : [[name, value]],
      ),
    ),
    ports: areOpen.includes(true) || mode === 'host' ? null : ports.flatMap(composePortOf),
    constraints: ports.every((port) => port.mode === 'host')
      ? (deploy?.placement?.constraints ?? [])
      : [],
    serviceLabels: deploy?.labels ?? {},
    containerLabels: service.labels ?? {},
    workingDirectory: service.working_dir || '/',
    files: filesOf(engine, service.build ? '' : image, mounts, findContainer),
    immutablePaths: isTask ? grants.map(({ target }) => target) : [],
    findContainer,
    findNetworks: () =>
      withBridges(engine, connected.length > 0 ? connected : networksInFile(service, project)),
  }
}

/**
 * Throws a usage error if Compose reads more files for this Traefik than the operator has named.
 * Another file of the project may add a guard, or bind a port to one address.
 */
function checkAllFilesNamed(files: readonly string[], container: ListedContainer | null): void {
  const [first = ''] = files
  const overrides = ['yaml', 'yml'].map((it) => first.replace(/\.ya?ml$|$/, `.override.${it}`))
  const label = container?.Labels?.['com.docker.compose.project.config_files']
  const used = container ? (label?.split(',') ?? []) : [first, ...overrides.filter(existsSync)]
  if (used.length <= files.length) return
  throw usageError(
    `Compose reads more files for this Traefik: ${used.join(' ')}`,
    "name them all in that order, or name Traefik's container",
  )
}

function composePortOf(port: NonNullable<ComposeService['ports']>[number]): TraefikPort[] {
  const { target = 0, published, protocol = 'tcp', host_ip: address = '' } = port
  return published ? [{ target, published: Number.parseInt(published), protocol, address }] : []
}

function mountsOf(
  service: ComposeService,
  project: ComposeProject,
): Record<'volumes' | 'grants', ConfigMount[]> {
  const volumes = (service.volumes ?? []).map(({ type, source = '', target = '/' }) => {
    const { o, device } = project.volumes[source]?.driver_opts ?? {}
    return mountOf(
      target,
      source,
      type === 'bind' ? source : o?.includes('bind') ? device : undefined,
    )
  })
  const grants = (['secrets', 'configs'] as const).flatMap((kind) =>
    (service[kind] ?? []).map(({ source = '', target }): ConfigMount => {
      const { file, content, variableValue } = project[kind][source] ?? {}
      const path = posix.resolve(kind === 'secrets' ? '/run/secrets' : '/', target || source)
      return {
        target: path,
        name: `${kind}.${source}`,
        source: file,
        content: content ?? variableValue,
      }
    }),
  )
  return { volumes, grants }
}
