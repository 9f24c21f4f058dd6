// Creates, reads and writes back every kind of object, from minimal, full and generated requests.
import { waitFor } from '#test/support/eventually.ts'
import type { ReadObject, Transcript } from './transcript.ts'
import { variantsOf } from './variants.ts'

/** Requests that both sides get. A scenario removes what it creates, except for jobs. */
export type ApiScenario = (side: Transcript) => Promise<void>

const Image = 'busybox:latest'
const Labels = { a: 'b' }

/** A service without tasks. */
export const idleService = (Name: string, rest: object = {}, task: object = {}): object => ({
  Name,
  Mode: { Replicated: { Replicas: 0 } },
  TaskTemplate: { ContainerSpec: { Image }, ...task },
  ...rest,
})

const rollout = {
  Parallelism: 2,
  Delay: 1e9,
  FailureAction: 'continue',
  Monitor: 2e9,
  MaxFailureRatio: 0.25,
  Order: 'start-first',
}

const File = { Name: 'f', UID: '1', GID: '2', Mode: 0o400 }

const fullContainer = (SecretID: string, ConfigID: string): object => ({
  Image,
  Labels,
  Command: ['sleep'],
  Args: ['1000'],
  Hostname: 'h',
  Env: ['A=b'],
  Dir: '/',
  User: '0',
  Groups: ['1'],
  Privileges: {
    SELinuxContext: { Disable: true, User: 'u', Role: 'r', Type: 't', Level: 'l' },
    Seccomp: { Mode: 'unconfined', Profile: 'e30=' },
    AppArmor: { Mode: 'disabled' },
    NoNewPrivileges: true,
  },
  Init: true,
  StopSignal: 'SIGINT',
  TTY: true,
  OpenStdin: true,
  ReadOnly: true,
  Mounts: [
    {
      Type: 'bind',
      Source: '/a',
      Target: '/a',
      ReadOnly: true,
      BindOptions: { Propagation: 'rslave', NonRecursive: true },
    },
    {
      Type: 'volume',
      Source: 'v',
      Target: '/b',
      VolumeOptions: {
        NoCopy: true,
        Labels,
        Subpath: 's',
        DriverConfig: { Name: 'local', Options: { o: 'p' } },
      },
    },
    {
      Type: 'tmpfs',
      Target: '/c',
      TmpfsOptions: { SizeBytes: 4096, Mode: 1, Options: [['exec']] },
    },
  ],
  StopGracePeriod: 1e9,
  Healthcheck: {
    Test: ['CMD', 'true'],
    Interval: 1e9,
    Timeout: 1e9,
    StartPeriod: 1e9,
    StartInterval: 1e9,
    Retries: 2,
  },
  Hosts: ['192.168.0.1 a'],
  DNSConfig: { Nameservers: ['192.168.0.1'], Search: ['a'], Options: ['edns0'] },
  Secrets: [{ File, SecretID, SecretName: 'used' }],
  Configs: [{ File, ConfigID, ConfigName: 'used' }],
  Isolation: 'default',
  Sysctls: { 'net.core.somaxconn': '9' },
  CapabilityAdd: ['CAP_NET_ADMIN'],
  CapabilityDrop: ['CAP_CHOWN'],
  Ulimits: [{ Name: 'nofile', Soft: 100, Hard: 200 }],
  OomScoreAdj: 1,
})

const fullService = (ContainerSpec: object, Target: string): object => ({
  Name: 'full',
  Labels,
  TaskTemplate: {
    ContainerSpec,
    Resources: {
      Limits: { NanoCPUs: 1e9, MemoryBytes: 1e8, Pids: 9 },
      Reservations: {
        // No node has as many, so no variant starts a container.
        NanoCPUs: 1e13,
        MemoryBytes: 1e8,
        GenericResources: [{ DiscreteResourceSpec: { Kind: 'gpu', Value: 1 } }],
      },
    },
    RestartPolicy: { Condition: 'on-failure', Delay: 1e9, MaxAttempts: 2, Window: 1e9 },
    Placement: {
      Constraints: ['node.labels.absent==1'],
      Preferences: [{ Spread: { SpreadDescriptor: 'node.labels.zone' } }],
      MaxReplicas: 2,
      Platforms: [{ Architecture: 'amd64', OS: 'linux' }],
    },
    Networks: [{ Target, Aliases: ['a'] }],
    LogDriver: { Name: 'json-file', Options: { 'max-size': '1m' } },
    ForceUpdate: 3,
    Runtime: 'container',
  },
  Mode: { Replicated: { Replicas: 0 } },
  UpdateConfig: { ...rollout, Order: 'stop-first' },
  RollbackConfig: rollout,
  EndpointSpec: {
    Mode: 'vip',
    Ports: [
      { Name: 'p', Protocol: 'udp', TargetPort: 80, PublishedPort: 8080, PublishMode: 'host' },
    ],
  },
})

/** Creates the network, the secret and the config `used`. Resolves to their ids. */
export async function createUsed(side: Transcript): Promise<readonly [string, string, string]> {
  const network = await side.send('POST /networks/create', { Name: 'used', Driver: 'overlay' })
  const secret = await side.send('POST /secrets/create', { Name: 'used', Data: 'YQ==' })
  const config = await side.send('POST /configs/create', { Name: 'used', Data: 'YQ==' })
  return [network.body.Id, secret.body.ID, config.body.ID]
}

/** Removes the objects at `paths`, and waits until nothing holds them. */
export async function remove(side: Transcript, ...paths: string[]): Promise<void> {
  for (const path of paths) {
    await waitFor(
      `${path} is removed`,
      async () => (await side.send(`DELETE ${path}`)).status < 300,
    )
  }
}

export const usedPaths = ['/networks/used', '/secrets/used', '/configs/used']

/** Swarm allocates after it has responded. Resolves once the JSON at `path` matches. */
export const settled = (side: Transcript, path: string, pattern: RegExp): Promise<void> =>
  waitFor(
    `${path} matches ${pattern}`,
    async () => pattern.test(JSON.stringify((await side.send(`GET ${path}`)).body)),
    30_000,
  )

async function generatedServices(side: Transcript): Promise<void> {
  const [network, secret, config] = await createUsed(side)
  const full = fullService(fullContainer(secret, config), network)
  for (const [name, spec] of variantsOf(full, ['GenericResources'])) {
    const { status, body } = await side.step(
      `create service: ${name}`,
      'POST /services/create',
      spec,
    )
    if (status !== 201) continue
    const { Spec } = (await side.send(`GET /services/${body.ID}`)).body
    side.record(`read service: ${name}`, { Spec })
    await remove(side, `/services/${body.ID}`)
  }
  await remove(side, ...usedPaths)
}

const nowhere = { Placement: { Constraints: ['node.labels.absent==1'] } }
const withContainer = (fields: object): object => ({ ContainerSpec: { Image, ...fields } })

async function wholeServices(side: Transcript): Promise<void> {
  const [network, secret, config] = await createUsed(side)
  const scoped = { Name: 'scoped', Driver: 'bridge', Scope: 'swarm' }
  const { Id } = (await side.send('POST /networks/create', scoped)).body
  const on = (Target: string): object => idleService('a', {}, { Networks: [{ Target }] })
  const mount = { Source: '/a', Target: '/a' }
  const specs: Readonly<Record<string, readonly [spec: object, allocated?: RegExp]>> = {
    minimal: [idleService('a')],
    full: [{ ...fullService(fullContainer(secret, config), network), Name: 'a' }, /VirtualIPs/],
    global: [idleService('a', { Mode: { Global: {} } }, nowhere)],
    'ingress port': [
      idleService('a', { EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8081 }] } }),
      /VirtualIPs/,
    ],
    dnsrr: [idleService('a', { EndpointSpec: { Mode: 'dnsrr' } })],
    'network by name': [on('used'), /VirtualIPs/],
    'network with an endpoint spec': [{ ...on('used'), EndpointSpec: {} }, /VirtualIPs/],
    'scoped network by id': [on(Id)],
    'scoped network by name': [on('scoped')],
    'host network': [on('host')],
    'networks beside the template': [
      idleService('a', { Networks: [{ Target: network }] }),
      /VirtualIPs/,
    ],
    'bind options': [
      idleService(
        'a',
        {},
        withContainer({
          Mounts: [{ ...mount, Consistency: 'cached', BindOptions: { CreateMountpoint: true } }],
        }),
      ),
    ],
  }
  for (const [name, [spec, allocated = /./]] of Object.entries(specs)) {
    await side.step(`create service: ${name}`, 'POST /services/create', spec)
    await settled(side, '/services/a', allocated)
    await side.step(`read service: ${name}`, 'GET /services/a')
    await side.step(`read service: ${name}, with defaults`, 'GET /services/a?insertDefaults=true')
    await side.update(`update service: ${name}`, '/services/a', (same) => same)
    const { Spec, PreviousSpec } = (await side.send<Record<string, unknown>>('GET /services/a'))
      .body
    side.record(`read service: ${name}, updated`, { Spec, PreviousSpec })
    await remove(side, '/services/a')
  }
  await remove(side, '/networks/scoped', ...usedPaths)
}

/** Jobs stay until the end, and are not updated: each update would run them again. */
async function jobs(side: Transcript): Promise<void> {
  const modes = { replicated: { ReplicatedJob: {} }, global: { GlobalJob: {} } }
  for (const [name, Mode] of Object.entries(modes)) {
    const step = `service: ${name} job`
    const spec = idleService(name, { Mode }, nowhere)
    await side.step(`create ${step}`, 'POST /services/create', spec)
    await side.step(`read ${step}`, `GET /services/${name}`)
    await side.step(`read ${step}, with defaults`, `GET /services/${name}?insertDefaults=true`)
  }
}

async function tasks(side: Transcript): Promise<void> {
  const [Target] = await createUsed(side)
  const running = withContainer({ Args: ['sleep', '1000'], StopGracePeriod: 1e6 })
  const Ports = [{ TargetPort: 80, PublishedPort: 8082, PublishMode: 'host' }]
  const one = { Mode: { Replicated: { Replicas: 1 } } }
  const cases: Readonly<Record<string, readonly [spec: object, state: string]>> = {
    pending: [idleService('pending', one, nowhere), 'pending","Message":"[^"]*","Err'],
    running: [idleService('running', one, running), 'running'],
    attached: [
      idleService(
        'attached',
        { ...one, EndpointSpec: { Ports } },
        { ...running, Networks: [{ Target }] },
      ),
      'running',
    ],
    complete: [
      idleService('complete', { Mode: { ReplicatedJob: {} } }, withContainer({ Args: ['true'] })),
      'complete',
    ],
  }
  for (const [name, [spec, state]] of Object.entries(cases)) {
    await side.send('POST /services/create', spec)
    const filters = (key: string): string => `filters={"${key}":["${name}"]}`
    await settled(side, `/tasks?${filters('service')}`, new RegExp(`"State":"${state}"`))
    const [task] = (await side.send<ReadObject[]>(`GET /tasks?${filters('service')}`)).body
    await side.step(`read task: ${name}`, `GET /tasks/${task?.ID}`)
    const list = await side.send<unknown[]>(`GET /services?status=true&${filters('name')}`)
    side.record(`read service: ${name}, listed`, list.body[0])
    if (name !== 'complete') await remove(side, `/services/${name}`)
  }
  await remove(side, ...usedPaths)
}

const dataScenario =
  (kind: string): ApiScenario =>
  async (side) => {
    const minimal = { Name: 'a', Data: 'YQ==' }
    const full = { ...minimal, Labels, Templating: { Name: 'golang' } }
    for (const [name, spec] of [['minimal', minimal] as const, ...variantsOf(full)]) {
      const { status } = await side.step(`create ${kind}: ${name}`, `POST /${kind}s/create`, spec)
      if (status !== 201) continue
      await side.step(`read ${kind}: ${name}`, `GET /${kind}s/a`)
      await side.update(`update ${kind}: ${name}`, `/${kind}s/a`, (same) => same)
      await side.step(`read ${kind}: ${name}, listed`, `GET /${kind}s`)
      await side.step(`remove ${kind}: ${name}`, `DELETE /${kind}s/a`)
    }
  }

async function networks(side: Transcript): Promise<void> {
  const minimal = { Name: 'a', Driver: 'overlay' }
  const block = { Subnet: '192.168.7.0/24', IPRange: '192.168.7.0/25', Gateway: '192.168.7.9' }
  const full = {
    ...minimal,
    Scope: 'swarm',
    IPAM: { Driver: 'default', Options: Labels, Config: [block] },
    Internal: true,
    Attachable: true,
    Options: { encrypted: 'true' },
    Labels,
  }
  const scoped = { Name: 'a', Driver: 'bridge', Scope: 'swarm' }
  const requests = [
    ['minimal', minimal] as const,
    ['scoped', scoped] as const,
    ['scoped with a subnet', { ...scoped, Labels, IPAM: { Config: [block] } }] as const,
    ...variantsOf(full, ['Driver']),
  ]
  for (const [name, spec] of requests) {
    const { status } = await side.step(`create network: ${name}`, 'POST /networks/create', spec)
    if (status !== 201) continue
    const isScoped = name.startsWith('scoped')
    await settled(side, '/networks/a', isScoped ? /"Driver":"bridge"/ : /"Driver":"overlay"/)
    await side.step(`read network: ${name}`, 'GET /networks/a')
    await side.step(`read network: ${name}, in the swarm`, 'GET /networks/a?scope=swarm')
    const list = await side.send<{ Name: string }[]>('GET /networks')
    side.record(
      `read network: ${name}, listed`,
      list.body.find(({ Name }) => Name === 'a'),
    )
    await side.step(`remove network: ${name}`, 'DELETE /networks/a')
  }
}

async function nodes(side: Transcript): Promise<void> {
  const [node] = (await side.send<ReadObject[]>('GET /nodes')).body
  const path = `/nodes/${node?.ID}`
  await side.step('read node: new', `GET ${path}`)
  const full = { Name: 'a', Labels, Role: 'Manager', Availability: 'Pause' }
  for (const [name, spec] of variantsOf(full)) {
    await side.update(`update node: ${name}`, path, () => spec)
    side.record(`read node: ${name}`, { Spec: (await side.send(`GET ${path}`)).body.Spec })
  }
  await side.update('update node: minimal', path, () => node?.Spec)
}

async function swarm(side: Transcript): Promise<void> {
  await side.step('read swarm: new', 'GET /swarm')
  side.record(
    'read swarm: in the info',
    (await side.send<{ Swarm: object }>('GET /info')).body.Swarm,
  )
  await side.step('read swarm: unlock key', 'GET /swarm/unlockkey')
  const full = {
    Name: 'default',
    Labels,
    Orchestration: { TaskHistoryRetentionLimit: 3 },
    Dispatcher: { HeartbeatPeriod: 6e9 },
    CAConfig: { NodeCertExpiry: 36e12 },
  }
  const { Spec: initial } = (await side.send('GET /swarm')).body
  for (const [name, change] of variantsOf(full)) {
    await side.update(`update swarm: ${name}`, '/swarm', ({ Raft }) => ({
      Raft,
      ...(change as object),
    }))
    side.record(`read swarm: ${name}`, { Spec: (await side.send('GET /swarm')).body.Spec })
    await side.update(`update swarm: ${name}, undone`, '/swarm', () => initial)
  }
}

/** Spellings of query parameters that Swarm accepts, whether or not a client uses them today. */
async function parameters(side: Transcript): Promise<void> {
  const one = { Mode: { Replicated: { Replicas: 1 } } }
  await side.send('POST /services/create', idleService('listed', one, nowhere))
  await settled(side, '/tasks?filters={"service":["listed"]}', /"State":"pending"/)
  const count = async (path: string): Promise<void> => {
    const { status, body } = await side.send<unknown[]>(`GET ${path}`)
    side.record(`count ${path}`, body.length, status)
  }

  const choices = ['"role":["MANAGER"]', '"role":[""]', '"membership":["Accepted"]']
  for (const filter of [...choices, '"name":null', '"id":{"-":false}']) {
    await count(`/nodes?filters={${filter}}`)
  }
  await count('/nodes?filters=null')
  for (const runtime of ['"runtime":["container"]', '"runtime":["plugin"]']) {
    await count(`/services?filters={"name":["listed"],${runtime}}`)
    await count(`/tasks?filters={"service":["listed"],${runtime}}`)
  }
  for (const state of ['RUNNING', 'Shutdown', '']) {
    await count(`/tasks?filters={"service":["listed"],"desired-state":["${state}"]}`)
  }

  const path = '/services/listed'
  for (const value of ['1', 't', 'True', '0', 'f', 'F', 'FALSE', '']) {
    const { Spec } = (await side.send(`GET ${path}?insertDefaults=${value}`)).body
    side.record(`insertDefaults=${value}`, 'UpdateConfig' in Spec)
  }
  await remove(side, path)

  await side.send('POST /services/create', idleService('listed'))
  const sources = ['', 'spec', 'previous-spec'].map((source) => `registryAuthFrom=${source}`)
  for (const query of ['rollback=none', 'rollback=', ...sources]) {
    const change = (spec: object): object => ({ ...spec, Labels: { query } })
    await side.update(`update service: ${query}`, path, change, `&${query}`)
    side.record(`labels after ${query}`, (await side.send(`GET ${path}`)).body.Spec['Labels'])
  }
  await remove(side, path)
}

/** The scenarios by title. */
export const objectScenarios: Readonly<Record<string, ApiScenario>> = {
  'generated services': generatedServices,
  'services with their endpoints': wholeServices,
  jobs,
  tasks,
  'query parameters': parameters,
  secrets: dataScenario('secret'),
  configs: dataScenario('config'),
  networks,
  nodes,
  'the swarm': swarm,
}
