// The expected results are those of a real Swarm (Engine 28.5 and 29.7), except for the TTLs and for
// NXDOMAIN in place of forwarding the name of a service without ready tasks.
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { DnsZone } from '#ingress/dns/dns-zone.ts'
import type { NetworkEndpoint, OverlayNetwork } from '#wire/tables/network-table.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'

const self = idOf('self')
const other = idOf('other')

/** Builds the network `10.0.N.0/24`. Endpoints and virtual IPs are given by their last byte. */
function network(
  name: string,
  third: number,
  endpoints: Record<number, Partial<NetworkEndpoint>>,
  services: Record<
    string,
    {
      vip?: number
      aliases?: string[]
      stack?: string
      listsUnhealthyTasks?: true
      isRemoved?: true
    }
  > = {},
): OverlayNetwork {
  const at = (host: number | string): string => `10.0.${third}.${host}`
  return {
    id: name,
    name,
    subnet: at('0/24'),
    gateway: at(1),
    isInternal: name.startsWith('internal'),
    isAttachable: name === 'na',
    ranges: [
      { node: self, range: at('224/28') },
      { node: other, range: at('240/28') },
    ],
    endpoints: Object.entries(endpoints).map(([host, endpoint]) => ({
      id: at(host),
      node: other,
      address: at(host),
      state: 'ready',
      names: [],
      ...endpoint,
    })),
    services: Object.entries(services).map(([service, { vip, aliases = [], ...others }]) => ({
      id: `id-${service}`,
      name: service,
      aliases,
      ...others,
      ...(vip !== undefined && { vip: at(vip) }),
    })),
  }
}

const task = (service: string, ...names: string[]) => ({ serviceId: `id-${service}`, names })
const client = { id: 'client', node: self, state: 'starting', names: ['unhealthy'] } as const
const api1 = task('api', 'api.1.task1', 'h-1', 'aaaaaaaaaaaa')
const api2 = task('api', 'api.2.task2', 'h-2')
const awaiting = (awaits: 'health' | 'ports', service: string, ...names: string[]) =>
  ({ ...task(service, ...names), state: 'starting', awaits }) as const
const standAlone = { names: ['tool', 'tool-host', 'bbbbbbbbbbbb'] }

const zone = new DnsZone({
  version: 1,
  self,
  networks: [
    network(
      'internal',
      0,
      {
        2: client,
        3: { node: self },
        4: { node: self, hasOtherNetworks: true },
        11: api1,
        12: task('private'),
      },
      { api: { vip: 100 }, private: { vip: 101 } },
    ),
    network(
      'na',
      1,
      {
        2: client,
        3: { node: self, dnsServers: ['10.0.1.1', '192.0.2.53'] },
        4: { node: self, dnsServers: ['127.0.0.1', '10.0.1.100'] },
        5: { node: self, state: 'down' },
        11: api1,
        12: api2,
        13: { ...task('api', 'api.3.task3'), state: 'draining' },
        14: { ...task('api'), state: 'down' },
        20: task('My_Svc'),
        21: task('rr', 'shared-host'),
        22: task('rr', 'shared-host'),
        23: task('st_db'),
        24: task('agent', 'agent.node1.task4'),
        25: task('cache', 'cache.1.task5', 'cache'),
        26: { ...task('slow', 'slow.1.task6', 'slow-host'), state: 'starting' },
        27: awaiting('health', 'slow', 'slow.2.task8'),
        30: awaiting('ports', 'peer', 'peer-1'),
        31: awaiting('health', 'etcd', 'etcd-1'),
        32: { ...task('etcd'), state: 'starting' },
        33: task('ring'),
        34: { ...awaiting('ports', 'ring'), node: self },
        35: awaiting('ports', 'new-ring'),
        241: { names: [...standAlone.names, 'tool-alias'] },
      },
      {
        api: { vip: 100, aliases: ['backend', 'both'] },
        My_Svc: { vip: 101, aliases: ['both'] },
        rr: { aliases: ['rr-alias'] },
        st_db: { vip: 102, aliases: ['db'] },
        agent: { vip: 103 },
        cache: { vip: 104 },
        slow: { vip: 105, aliases: ['both'] },
        peer: { vip: 107 },
        etcd: { vip: 108, listsUnhealthyTasks: true },
        ring: {},
        'new-ring': {},
        empty: { vip: 106, aliases: ['moved'] },
      },
    ),
    network(
      'nb',
      2,
      { 2: client, 11: api1, 12: api2, 13: task('moved'), 241: standAlone },
      { api: { vip: 100 }, moved: { vip: 101 }, gone: { vip: 102, isRemoved: true } },
    ),
    network('nc', 3, { 11: task('hidden', 'hidden.1.task7') }, { hidden: { vip: 100 } }),
  ],
})

/** Resolves `NAME [TYPE]`, and describes the result without the `10.0.` of its addresses. */
function resolve(query: string, source = '10.0.1.2'): string {
  const [name = '', type = 'A'] = query.split(' ')
  const found = zone.clientAt(source)
  if (found === null) return 'unknown client'
  const result = zone.resolve(found, name, type)
  if (result.kind === 'forward') return ['forward', ...result.servers].join(' ')
  if (result.kind !== 'records') return result.kind
  if (result.data.length === 0) return 'empty'
  return `${result.data.toSorted().join(' ').replaceAll('10.0.', '')} ttl ${result.ttlSeconds}`
}

const rules: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  'a service resolves on one network: internal ones last, then by name': {
    api: '1.100 ttl 30',
    private: '0.101 ttl 30',
  },
  '`tasks.` lists the ready tasks on that network': { 'tasks.api': '1.11 1.12 ttl 5' },
  'a suffix selects the network': {
    'api.nb': '2.100 ttl 30',
    'api.internal': '0.100 ttl 30',
    'tasks.api.nb': '2.11 2.12 ttl 5',
    'h-2.nb': '2.12 ttl 5',
    'api.1.task1.nb': '2.11 ttl 5',
    'tool.nb': '2.241 ttl 5',
  },
  'letter case does not matter': {
    API: '1.100 ttl 30',
    'TASKS.api': '1.11 1.12 ttl 5',
    my_svc: '1.101 ttl 30',
    'api.NB': '2.100 ttl 30',
  },
  'an alias resolves like the name, for every service with ready tasks that has it': {
    backend: '1.100 ttl 30',
    'tasks.backend': '1.11 1.12 ttl 5',
    both: '1.100 1.101 ttl 30',
    'tasks.both': '1.11 1.12 1.20 ttl 5',
    'backend.nb': 'forward',
  },
  'endpoint mode dnsrr gives task addresses': {
    rr: '1.21 1.22 ttl 5',
    'rr-alias': '1.21 1.22 ttl 5',
    'tasks.rr': '1.21 1.22 ttl 5',
    'tasks.rr-alias': '1.21 1.22 ttl 5',
  },
  "a stack's service has a long and a short name": {
    st_db: '1.102 ttl 30',
    db: '1.102 ttl 30',
    'tasks.st_db': '1.23 ttl 5',
    'tasks.db': '1.23 ttl 5',
  },
  "a task's name, hostname and short container id resolve": {
    'api.1.task1': '1.11 ttl 5',
    'agent.node1.task4': '1.24 ttl 5',
    'h-2': '1.12 ttl 5',
    'shared-host': '1.21 1.22 ttl 5',
    aaaaaaaaaaaa: '1.11 ttl 5',
  },
  "a hostname that equals the service's name gives the virtual IP and the tasks": {
    cache: '1.104 1.25 ttl 5',
  },
  'a stand-alone container resolves, and its alias only on one network': {
    tool: '1.241 ttl 5',
    'tool-host': '1.241 ttl 5',
    bbbbbbbbbbbb: '1.241 ttl 5',
    'tool-alias': '1.241 ttl 5',
    'tool-alias.nb': 'forward',
  },
  'slots, ids and `tasks.` of a container are not names': {
    'api.1': 'forward',
    task1: 'forward',
    'id-api': 'forward',
    'tasks.tool': 'forward',
  },
  'other networks are not visible': {
    hidden: 'forward',
    'hidden.nc': 'forward',
    'hidden.1.task7': 'forward',
    '11.3.0.10.in-addr.arpa PTR': 'forward',
  },
  'a service without ready tasks does not exist': {
    empty: 'nxdomain',
    'tasks.empty': 'nxdomain',
    'empty.na': 'nxdomain',
    'slow AAAA': 'nxdomain',
    'slow SOA': 'forward',
    'slow MX': 'forward',
    moved: '2.101 ttl 30',
  },
  'a task that does not listen yet has all its names': {
    peer: '1.107 ttl 30',
    'tasks.peer': '1.30 ttl 5',
    'peer-1': '1.30 ttl 5',
    '30.1.0.10.in-addr.arpa PTR': 'peer-1.na ttl 5',
    'tasks.ring': '1.33 1.34 ttl 5',
  },
  'mode dnsrr gives a task that does not listen only if none does': {
    ring: '1.33 ttl 5',
    'new-ring': '1.35 ttl 5',
  },
  'with the label, a running task that is not healthy yet has its names, but not the service': {
    'tasks.etcd': '1.31 ttl 5',
    'etcd-1': '1.31 ttl 5',
    etcd: 'nxdomain',
  },
  'a task that does not run or is not healthy has no names, even for itself': {
    'tasks.slow': 'nxdomain',
    'slow.2.task8': 'forward',
    'slow-host': 'forward',
    'slow.1.task6': 'forward',
    'api.3.task3': 'forward',
    unhealthy: 'forward',
    '26.1.0.10.in-addr.arpa PTR': 'forward',
  },
  'AAAA and MX of a known name are empty': {
    'api AAAA': 'empty',
    'tasks.api MX': 'empty',
  },
  'all other types are forwarded, as by the engine': {
    'api SOA': 'forward',
    'api NS': 'forward',
    'api CAA': 'forward',
    'api ANY': 'forward',
    'h-1 UNKNOWN_65': 'forward',
    '12.1.0.10.in-addr.arpa SOA': 'forward',
    'api TXT': 'forward',
    'api SRV': 'forward',
    '_http._tcp.api SRV': 'forward',
  },
  'PTR gives the container and the network, and nothing for a virtual IP': {
    '12.1.0.10.in-addr.arpa PTR': 'api.2.task2.na ttl 5',
    '241.2.0.10.IN-ADDR.ARPA PTR': 'tool.nb ttl 5',
    '100.1.0.10.in-addr.arpa PTR': 'forward',
  },
}

for (const [rule, expected] of Object.entries(rules)) {
  test(rule, () => {
    const actual = Object.keys(expected).map((query) => [query, resolve(query)])
    assert.deepEqual(Object.fromEntries(actual), expected)
  })
}

describe('clients', () => {
  test('a task in mode dnsrr finds all its peers under the name of its service', () => {
    for (const name of ['ring', 'ring.na']) {
      assert.equal(resolve(name, '10.0.1.34'), '1.33 1.34 ttl 5')
    }
    assert.equal(resolve('new-ring', '10.0.1.34'), '1.35 ttl 5')
  })

  test('a container gets the same results from each of its addresses', () => {
    for (const source of ['10.0.0.2', '10.0.2.2']) {
      assert.equal(resolve('api', source), '1.100 ttl 30')
      assert.equal(resolve('example.com', source), 'forward')
    }
  })

  test('a stand-alone container gets results before it is in the table', () => {
    for (const source of ['10.0.1.225', '10.0.1.77', '10.0.1.5']) {
      assert.equal(resolve('api', source), '1.100 ttl 30')
      assert.equal(resolve('example.com', source), 'refused')
    }
  })

  test('no address of another node, a gateway, a service or the outside is a client', () => {
    const sources = ['10.0.1.11', '10.0.1.242', '10.0.1.1', '10.0.1.100', '10.0.2.225', '192.0.2.1']
    for (const source of sources) assert.equal(resolve('api', source), 'unknown client', source)
  })

  test('nothing is forwarded for a client that has only internal networks', () => {
    assert.equal(resolve('private', '10.0.0.3'), '0.101 ttl 30')
    assert.equal(resolve('example.com', '10.0.0.3'), 'nxdomain')
    assert.equal(resolve('private TXT', '10.0.0.3'), 'empty')
    assert.equal(resolve('1.2.0.192.in-addr.arpa PTR', '10.0.0.3'), 'nxdomain')
    assert.equal(resolve('example.com', '10.0.0.4'), 'forward')
  })

  test("a client's own servers are used, unless the host cannot reach them", () => {
    assert.equal(resolve('example.com', '10.0.1.3'), 'forward 192.0.2.53')
    assert.equal(resolve('example.com', '10.0.1.4'), 'refused')
    assert.equal(resolve('api', '10.0.1.4'), '1.100 ttl 30')
  })
})

test('the name of the edge leads to a gateway that is not internal, or to the publish address', () => {
  const networks = [network('internal', 0, { 5: client }), network('web', 1, { 5: client })]
  const addressesWith = (publishAddr: string): unknown => {
    const own = new DnsZone({ version: 1, self, networks }, null, publishAddr)
    const result = own.resolve(own.clientAt('10.0.0.5') ?? assert.fail(), 'Edge.mesh.internal', 'A')
    return result.kind === 'records' && result.data
  }
  assert.deepEqual(['::', '0.0.0.0', '192.0.2.7'].map(addressesWith), [
    ['10.0.1.1'],
    ['10.0.1.1'],
    ['192.0.2.7'],
  ])
})

test('on a node without the edge, its name leads to the nodes that serve it', () => {
  const edgeAddresses = ['192.0.2.8', '192.0.2.9']
  const networks = [network('web', 0, { 5: client })]
  const own = new DnsZone({ version: 1, self, networks, edgeAddresses }, null, '192.0.2.7')
  const result = own.resolve(own.clientAt('10.0.0.5') ?? assert.fail(), 'edge.mesh.internal', 'A')
  assert.deepEqual(result, { kind: 'records', type: 'A', data: edgeAddresses, ttlSeconds: 5 })
})

test("other names go to a container's own servers, or else to the engine's", () => {
  const endpoints = { 2: { node: self }, 3: { node: self, dnsServers: ['192.0.2.1'] } }
  const networks = [network('na', 1, endpoints)]
  const withEngine = new DnsZone({ version: 1, self, nameServers: ['192.0.2.53'], networks })
  const serversOf = (address: string) => {
    const source = withEngine.clientAt(address)
    const resolution = source && withEngine.resolve(source, 'db.corp.test', 'A')
    return resolution?.kind === 'forward' ? resolution.servers : null
  }
  assert.deepEqual(['10.0.1.2', '10.0.1.3'].map(serversOf), [['192.0.2.53'], ['192.0.2.1']])
})

test("the edge's alias leads to the gateway of its own network, and no service takes its names", () => {
  const rival = { 5: { node: self, serviceId: 'id-traefik' } }
  const networks = [
    network('a', 1, rival, { traefik: { vip: 2 } }),
    network('b', 2, { 5: { node: self } }),
  ]
  const table = { version: 1, self, networks }
  const zone = new DnsZone(
    { ...table, edgeNames: [{ network: 'a', names: ['Traefik'] }] },
    new DnsZone(table),
  )
  const lookUp = (from: string, name: string) => {
    const found = zone.resolve(zone.clientAt(from) ?? assert.fail(), name, 'A')
    return found.kind === 'records' ? found.data.join() : found.kind
  }
  for (const name of ['traefik', 'tasks.traefik', 'traefik.a']) {
    assert.equal(lookUp('10.0.1.5', name), '10.0.1.1')
  }
  assert.equal(lookUp('10.0.2.5', 'traefik'), 'forward')
})

const db = (stack: string, vip: number) => ({ [`${stack}_db`]: { stack, vip, aliases: ['db'] } })
const taskOf = (stack: string) => ({ ...task(`${stack}_db`), stack })

const askFrom = (stack: string, name: string, edgeNames: string[] = []) => {
  const app = { ...client, stack }
  const networks = [
    network(
      'internal',
      0,
      { 2: app, 3: taskOf('shop') },
      { ...db('shop', 100), ...db('blog', 101) },
    ),
    network(
      'proxy',
      1,
      { 2: app, 3: taskOf('wiki'), 4: taskOf('chat') },
      { ...db('wiki', 100), ...db('chat', 101) },
    ),
  ]
  const reserved = [{ stack: 'news', names: ['db'] }]
  const stacks = new DnsZone({
    version: 1,
    self,
    networks: networks.map((it) => (it.name === 'proxy' ? { ...it, reserved } : it)),
    edgeNames: [{ network: 'proxy', names: edgeNames }],
  })
  const result = stacks.resolve(stacks.clientAt('10.0.1.2') ?? assert.fail(), name, 'A')
  return result.kind === 'records' ? result.data.join() : result.kind
}

describe('a short name that several stacks have, unlike in Swarm', () => {
  test("means the caller's own service, on whichever network", () => {
    assert.equal(askFrom('shop', 'db'), '10.0.0.100')
    assert.equal(askFrom('shop', 'tasks.db'), '10.0.0.3')
    assert.equal(askFrom('wiki', 'db'), '10.0.1.100')
    assert.equal(askFrom('chat', 'db.proxy'), '10.0.1.101')
  })

  test('has no address while that service has no task', () => {
    assert.equal(askFrom('blog', 'db'), 'nxdomain')
  })

  test('has no address while the stack has only reserved it', () => {
    for (const name of ['db', 'tasks.db', 'db.proxy']) {
      assert.equal(askFrom('news', name), 'nxdomain')
    }
    assert.equal(askFrom('news', 'wiki_db'), '10.0.1.100')
  })

  test('leaves other stacks, full names and the aliases of the edge as they are', () => {
    assert.equal(askFrom('mon', 'db'), '10.0.1.100,10.0.1.101')
    assert.equal(askFrom('shop', 'wiki_db'), '10.0.1.100')
    assert.equal(askFrom('blog', 'db', ['db']), '10.0.1.1')
  })
})

test("a removed service's name is like any unknown name, while its tasks still stop", () => {
  assert.deepEqual(
    [resolve('gone'), resolve('tasks.gone')],
    [resolve('unknown'), resolve('tasks.unknown')],
  )
})
