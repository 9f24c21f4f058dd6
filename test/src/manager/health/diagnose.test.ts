import assert from 'node:assert/strict'
import { test } from 'node:test'
import { doctorChecks } from '#api/doctor/checks.ts'
import { observationSchema } from '#api/doctor/doctor.ts'
import type { DoctorCheck } from '#manager/health/check.ts'
import { formatReport } from '#clients/meshctl/doctor/doctor.ts'
import { nodeId } from '#mesh/base/ids.ts'
import type { Member } from '#mesh/membership/types.ts'
import type { CertificateReport } from '#model/certificates/certificate-report.ts'
import {
  clusterPortKinds,
  type ClusterPortKind,
  type DaemonTransition,
  type Examination,
  type Measurement,
  type NodeObservation,
  type NodeResult,
} from '#model/diagnosis/observations.ts'
import { describeStatus, type Finding } from '#model/diagnosis/report.ts'
import { transitionOf } from '#model/diagnosis/transition.ts'
import { nodeById } from '#model/node.ts'
import { hostRemedies } from '#model/remedies.ts'
import { HomeCluster } from '#test/src/manager/homes/home-cluster.ts'
import { diagnose, examinationOf } from '#test/support/fakes/examination.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'

const dayMs = 86_400_000
const nowMs = 1000 * dayMs
const ports = {
  control: '2377/tcp',
  'gossip-tcp': '7946/tcp',
  'gossip-udp': '7946/udp',
  'data-path': '4789/tcp',
}

interface Faults extends Partial<Examination> {
  /** The nodes that report a hanging disk. */
  readonly filling?: readonly string[]
  readonly hanging?: readonly string[]
  readonly withoutVote?: string
  readonly size?: number
  /** The ids of the nodes. The default is n1, n2 and so on. */
  readonly ids?: readonly string[]
  readonly isBlocked?: (from: string, to: string, kind: ClusterPortKind) => boolean
  readonly dropsPackets?: (from: string, to: string) => boolean
  readonly results?: Readonly<Record<string, NodeResult>>
  readonly observations?: Readonly<Record<string, Partial<NodeObservation>>>
  readonly aheadMs?: Readonly<Record<string, number>>
  readonly uncertaintyMs?: number
  readonly uncertainNodes?: readonly string[]
  readonly transitions?: Readonly<Record<string, DaemonTransition>>
}

const errorIf = (isFailed = false) => (isFailed ? 'no response' : null)

/** Diagnoses the nodes n1, n2 and so on, of which the first three are managers. */
function reportOf({ size = 3, isBlocked, dropsPackets, ...faults }: Faults, checks = doctorChecks) {
  const names = faults.ids ?? Array.from({ length: size }, (_, at) => `n${at + 1}`)
  const observe = (self: string): NodeObservation => {
    const others = names.filter((name) => name !== self)
    const paths = others.map((node) => {
      const isCut = [isBlocked?.(self, node, 'data-path'), dropsPackets?.(self, node)]
      return { node, error: errorIf(isCut.includes(true)) }
    })
    return {
      version: '1.0.0',
      imageVolumes: [],
      filteredPorts: [],
      refusingTargets: [],
      gatewayErrors: [],
      routingFaults: [],
      engine: { version: '28.0.0', error: null },
      kernel: { overlayError: null, secretsError: null, lacksForwarding: false, conntrackUsage: 0 },
      disks: [],
      raft: { isLeader: self === 'n1', appliedIndex: 10 },
      certificate: { notBeforeMs: nowMs - 70 * dayMs, notAfterMs: nowMs + 20 * dayMs },
      peers: others.flatMap((node) =>
        clusterPortKinds.map((kind) => {
          const isTimeout = isBlocked?.(self, node, kind) ?? false
          return { node, kind, port: ports[kind], isTimeout, error: errorIf(isTimeout) }
        }),
      ),
      ports: [],
      ownPorts: [],
      pausedMs: 0,
      unmeasured: [],
      traits: [],
      programs: 'unknown',
      processes: [],
      peerPorts: [],
      overlays: [{ network: 'net', skipped: null, dnsError: null, vipError: null, paths }],
      ...faults.observations?.[self],
    }
  }
  const nodes = names.map((name, at) => {
    const uncertaintyMs = faults.uncertainNodes?.includes(name)
      ? dayMs
      : (faults.uncertaintyMs ?? 1)
    const clock = { aheadMs: faults.aheadMs?.[name] ?? 0, uncertaintyMs }
    const result = faults.results?.[name] ?? { kind: 'observed', observation: observe(name), clock }
    const diskFault = faults.hanging?.includes(name)
      ? ({ kind: 'hanging', path: '/d' } as const)
      : undefined
    const diskPressure = faults.filling?.includes(name)
      ? ({ level: 'high', resource: 'space', path: '/d' } as const)
      : undefined
    const role = at < 3 ? 'manager' : 'worker'
    const state = { diskFault, diskPressure, transition: faults.transitions?.[name] }
    const isVoter = role === 'manager' && name !== faults.withoutVote
    const shown = (faults.view && nodeById(faults.view.catalog, name)?.name) ?? name
    return { id: name, name: shown, role, isVoter, isFollowing: true, ...state, result } as const
  })
  const caNotAfterMs = nowMs + 999 * dayMs
  const fields = { nowMs, nodes, caNotAfterMs, networks: ['net'], ...faults }
  return diagnose(checks, examinationOf(fields))
}

const findingsOf = (faults: Faults): string[] =>
  reportOf(faults).Findings.map(
    ({ Check, Severity, Problem }) => `${Check} ${Severity}: ${Problem}`,
  )

test("a recent challenge of CrowdSec's AppSec is a warning", () => {
  const counts = { server: 'crowdsec:7422', banned: 0, blocked: 1, unchecked: 0, failure: null }
  const after = (askedAtMs: number): string =>
    findingsOf({
      observations: { n1: { bouncers: [{ ...counts, challengedAtMs: 1, askedAtMs }] } },
    }).join()
  assert.match(after(1000), /warning: .*wants to challenge visitors, who get 403/)
  assert.equal(after(7_200_000), '')
})

test('a node that cannot keep its failed requests is a warning', () => {
  const observations = { n1: { historyError: 'ENOSPC' } }
  assert.match(
    findingsOf({ observations }).join(),
    /warning: .*failed and slow requests cannot be kept/,
  )
})

test('an ingress without Nettle is a note, and no finding', () => {
  const processes = [{ name: 'ingress', replaced: [], lacksNettle: true }] as const
  const { Checks } = reportOf({ observations: { n2: { processes } } })
  const { Status, Summary = '' } = Checks.find(({ Name }) => Name === 'processes') ?? {}
  assert.equal(Status, 'ok')
  assert.match(Summary, /handshakes take more CPU time on n2 until you install Nettle/)
  // A restart keeps the ingress running, and so would not load the library.
  assert.match(Summary, /stop and start meshd/)
})

test('reports a manager that does not vote', () => {
  assert.match(
    findingsOf({ size: 4, withoutVote: 'n3' }).join('\n'),
    /^raft error: .*does not vote.*$/,
  )
})

/** An observation in which every text is `text`, as a manager accepts it from a worker. */
function observationOf(text: string): NodeObservation {
  const probe = { node: text, port: text, error: text }
  const port = { port: text, service: text, tasks: 0, closedTarget: null, taskError: text }
  const rights = {
    hasNoNewPrivs: false,
    hasFilter: false,
    hasLandlock: false,
    hasRestrictedRings: false,
    capabilityCount: 0,
  }
  return observationSchema.parse({
    imageVolumes: [],
    filteredPorts: [],
    refusingTargets: [],
    gatewayErrors: [],
    version: text,
    engine: { version: text, error: text },
    kernel: { overlayError: text, secretsError: text, lacksForwarding: false, conntrackUsage: 0 },
    disks: [{ use: 'meshd', path: text, freeBytes: 0, totalBytes: 1e9, freeInodes: 0 }],
    standalone: { error: text, detached: [] },
    cleanupError: text,
    snapshotError: text,
    failing: [text],
    pausedMs: 0,
    unmeasured: [text],
    traits: [text],
    programs: 'unknown',
    raft: { isLeader: false, appliedIndex: 10 },
    certificate: { notBeforeMs: 0, notAfterMs: 2 * nowMs },
    peers: [text, 'n1'].map((node) => ({ ...probe, node, kind: 'control' })),
    ownPorts: [{ ...probe, kind: 'data-path' }],
    ports: [text, null].map((bindError) => ({ ...port, bindError, connectError: text })),
    peerPorts: [probe],
    overlays: [{ network: text, skipped: text, dnsError: text, vipError: text, paths: [probe] }],
    ingress: { isMeantConfined: true, uid: 0, ...rights, error: text },
    exposedTokenFile: text,
    processes: [{ name: 'ingress', replaced: [text] }],
    accessLog: { path: text, isFailing: true, lostLines: 1, reason: text },
    mtu: {
      lossyPaths: [{ node: text, device: text, mtu: 1500, workingMtu: 1400 }],
      bridge: { name: text, mtu: 1500, device: text, deviceMtu: 1400 },
    },
    routingFaults: [{ kind: 'misrouted', network: text, gateway: text }],
  })
}

test("a manager keeps the routing faults of another node's observation", () => {
  const { Findings } = reportOf({ size: 4, observations: { n4: observationOf('back') } })
  assert.ok(Findings.some(({ Problem }) => Problem.includes('packets of back are not routed')))
})

test('no text of a worker becomes a remedy, or a line of the report', () => {
  for (const text of ['no (try: run canary)', 'no\n  try: run canary', '$(canary)', '--canary']) {
    const report = reportOf({ size: 4, observations: { n4: observationOf(text) } })
    assert.ok(report.Findings.filter(({ Problem }) => Problem.includes('canary')).length > 5)
    for (const { Problem, Remedy } of report.Findings) {
      assert.doesNotMatch(Remedy, /canary/)
      assert.doesNotMatch(Problem, /\n|\(try:/)
    }
    assert.equal(formatReport(report).match(/^\s*try:/gm)?.length, report.Findings.length)
  }
})

test("a worker's error is quoted, and its remedy is worded", () => {
  const kernel = {
    ...observationOf('/dev/net/tun is missing').kernel,
    overlayRemedy: hostRemedies.loadTun,
  }
  const { Findings } = reportOf({ size: 4, observations: { n4: { kernel } } })
  const finding = Findings.find(({ Problem }) => Problem.includes('overlay networks are not'))
  assert.match(finding?.Problem ?? '', /: "\/dev\/net\/tun is missing"$/)
  assert.equal(finding?.Remedy, 'modprobe tun')
})

test('the protections of each ingress are listed, and only an unwanted root is a warning', () => {
  const active = {
    hasNoNewPrivs: true,
    hasFilter: true,
    hasLandlock: true,
    hasRestrictedRings: false,
  }
  const confined = { isMeantConfined: true, uid: 999, capabilityCount: 2, ...active, error: null }
  const observations = {
    n1: { ingress: { ...confined, hasRestrictedRings: true } },
    n2: { ingress: { ...confined, hasLandlock: false } },
    n3: {
      ingress: {
        ...confined,
        uid: 0,
        error: 'it lacks a right',
        remedy: hostRemedies.grantCapability,
      },
    },
    n4: { ingress: { ...confined, uid: 0, isMeantConfined: false } },
  }
  const { Checks, Findings } = reportOf({ size: 4, observations })
  assert.deepEqual(Checks.find(({ Name }) => Name === 'confinement')?.Summary.split('; '), [
    'n1: the ingress has its own user, 2 capabilities, no_new_privs, seccomp, Landlock, restricted io_uring',
    'n2: the ingress has its own user, 2 capabilities, no_new_privs, seccomp (the kernel has no Landlock)',
    'n3: the ingress is root',
    'n4: the ingress is root, as --ingress-user allows',
    'the protections of rsync, restic and rclone are not known, because the probe did not finish',
    'not checked: the programs of n1, n2, n3 and n4 (no result)',
  ])
  assert.deepEqual(
    Findings.map(({ Severity, Nodes }) => [Severity, Nodes]),
    [['warning', ['n3']]],
  )
})

test('the protections of rsync, restic and rclone are listed', () => {
  const programs = { hasFilter: true, hasLandlock: true, hasMounts: true }
  const observations = {
    n1: { programs },
    n2: { programs: { ...programs, hasLandlock: false, hasMounts: false } },
    n3: { programs: null },
  }
  const { Summary = '' } =
    reportOf({ observations }).Checks.find(({ Name }) => Name === 'confinement') ?? {}
  assert.deepEqual(Summary.split('; ').slice(1), [
    'n1: rsync, restic and rclone have no_new_privs, seccomp, Landlock, read-only mounts',
    'n2: rsync, restic and rclone have no_new_privs, seccomp (no Landlock, no read-only mounts)',
    'n3: rsync, restic and rclone cannot be confined',
  ])
})

test('programs that a root daemon cannot confine are a warning, and a slow probe is not', () => {
  const active = {
    hasNoNewPrivs: false,
    hasFilter: false,
    hasLandlock: false,
    hasRestrictedRings: false,
  }
  const ingress = { isMeantConfined: false, uid: 0, capabilityCount: 2, ...active, error: null }
  const observations = {
    n1: { ingress, programs: 'unknown' as const },
    n2: { ingress, programs: null },
    n3: { ingress: { ...ingress, uid: 1000 }, programs: null },
  }
  const { Findings } = reportOf({ observations })
  assert.deepEqual(
    Findings.map(({ Severity, Nodes }) => [Severity, Nodes]),
    [['warning', ['n2']]],
  )
  const { Checks } = reportOf({ observations: { n1: observations.n1 } })
  assert.match(Checks.find(({ Name }) => Name === 'confinement')?.Summary ?? '', /are not known/)
})

test('a join token that other users can read is a warning', () => {
  const { Findings } = reportOf({ observations: { n2: { exposedTokenFile: '/etc/m.yaml' } } })
  assert.deepEqual(
    Findings.map(({ Check, Nodes, Problem }) => [Check, Nodes, Problem]),
    [['confinement', ['n2'], 'n2: other users can read the join token in /etc/m.yaml']],
  )
})

const silent = { kind: 'silent', error: 'cannot be reached: timeout' } as const
const lagging = { raft: { isLeader: false, appliedIndex: 4 } }
const disk = (freeGib: number, totalGib: number) => {
  const freeBytes = freeGib * 2 ** 30
  const totalBytes = totalGib * 2 ** 30
  return { disks: [{ use: 'meshd', path: '/d', freeBytes, totalBytes, freeInodes: null }] } as const
}
const certificate = (days: number, fields: Partial<CertificateReport>): CertificateReport => {
  const NotAfter = new Date(nowMs + days * dayMs).toISOString()
  return {
    ID: 'a',
    Names: ['a.test'],
    Source: 'own',
    Status: 'valid',
    OrderedNames: [],
    NotAfter,
    ...fields,
  }
}
const acme = { Source: 'acme', OrderedNames: ['a.test'] } as const

const oneRoute = {
  count: 1,
  broken: [],
  conflicts: [],
  trust: [],
  failingServers: [],
  listings: [],
}
const gatewayErrors = [
  {
    Status: '502',
    Reason: 'reset',
    Target: 'web:80',
    Detail: '',
    Client: '',
    Count: 1,
    LastAtMs: 0,
  },
]
const webPort = {
  port: '80/tcp',
  service: 'web',
  bindError: null,
  connectError: null,
  tasks: 1,
  closedTarget: null,
  taskError: null,
}
const lossyTo = (node: string) => ({
  mtu: { bridge: null, lossyPaths: [{ node, device: 'eth0', mtu: 1500, workingMtu: 1400 }] },
})

const refusesItself = (node: string): Partial<NodeObservation> => ({
  ownPorts: [{ node, kind: 'control', port: ports.control, error: 'ECONNREFUSED' }],
})

const cases: Readonly<Record<string, readonly [Faults, ...RegExp[]]>> = {
  'a healthy cluster': [{}],
  'a single node': [{ size: 1 }],
  'a single node that does not listen where it advertises': [
    { size: 1, observations: { n1: refusesItself('n1') } },
    /^cluster-ports error: n\d advertises .* does not answer there on 2377\/tcp \(ECONNREFUSED\)/,
  ],
  'a port that is not bound, and not the firewall': [
    {
      isBlocked: (_from, to, kind) => to === 'n2' && kind === 'control',
      observations: { n2: refusesItself('n2') },
    },
    /^cluster-ports error: n\d advertises/,
  ],
  'a firewall that also drops what a node sends to itself': [
    {
      isBlocked: (_from, to, kind) => to === 'n2' && kind === 'control',
      observations: {
        n2: {
          ownPorts: [{ node: 'n2', kind: 'control', port: ports.control, error: 'no response' }],
        },
      },
    },
    /^cluster-ports error: 2377\/tcp is blocked from n1 and n3 to n2 /,
  ],
  'a port that is forwarded only for other machines': [
    { observations: { n2: refusesItself('n2') } },
  ],
  'a filling disk, once': [
    { filling: ['n2'], observations: { n2: disk(1, 20) } },
    /^disk warning: n2: the disk of \/d is filling up/,
  ],
  'a controller that keeps failing': [
    { observations: { n1: { failing: ['tasks'] } } },
    /^nodes error: n1: its daemon cannot reconcile tasks/,
  ],
  'a cleanup and snapshots that fail': [
    { observations: { n1: { cleanupError: 'EBUSY' }, n2: { snapshotError: 'EACCES' } } },
    /^disk warning: n1: the cleanup of unused images fails.*: "EBUSY"$/,
    /^disk warning: n2: it cannot keep snapshots of the cluster.*: "EACCES"$/,
  ],
  'a full disk, and not what follows from it': [
    { filling: ['n2'], observations: { n2: { ...disk(0, 20), snapshotError: 'nearly full' } } },
    /^disk error: n2: the disk of \/d has only 0 of/,
  ],
  'flushed rules of an engine, which also break its overlay traffic': [
    {
      dropsPackets: (from, to) => [from, to].includes('n2'),
      observations: { n2: { engine: { version: '28', error: null, defect: 'rules-flushed' } } },
    },
    /^engine error: n2: the engine's iptables rules were flushed/,
  ],
  'a stand-alone container that has started before its relay': [
    { observations: { n2: { standalone: { error: null, detached: ['proxy'] } } } },
    /^engine warning: n2: the Docker socket of proxy does not lead to meshd/,
  ],
  'a rootless engine, whose tasks seem not to listen': [
    {
      activeServices: ['web'],
      observations: {
        n1: {
          engine: { version: '28', error: null, defect: 'rootless' },
          ports: [{ ...webPort, tasks: 0, closedTarget: 80 }],
        },
      },
    },
    /^engine error: n1: the engine is rootless/,
  ],
  'a service without a task behind both a port and a route': [
    {
      activeServices: ['web'],
      routes: { ...oneRoute, unserved: [{ route: 'site', service: 'web', closedTarget: null }] },
      observations: { n1: { ports: [{ ...webPort, tasks: 0 }] } },
    },
    /^published-ports error: nothing serves 80\/tcp and route site: there is no ready task of web$/,
  ],
  'a target that has closed its port again, which explains the 502 of another node': [
    {
      routes: oneRoute,
      observations: { n1: { gatewayErrors }, n2: { refusingTargets: ['web:80'] } },
    },
    /^routes error: n2: web runs, but refuses connections to port 80 of its route$/,
  ],
  'an unhealthy stand-alone container behind a route': [
    {
      routes: {
        ...oneRoute,
        unserved: [{ route: 'site', service: 'wiki', closedTarget: null, isContainer: true }],
      },
    },
    /^routes error: nothing serves route site: container wiki is not ready$/,
  ],
  'a closed range of ports, as passive FTP has': [
    {
      activeServices: ['web'],
      observations: {
        n1: {
          ports: [91, 92, 93, 94].map((at) => ({
            ...webPort,
            port: `${at}/tcp`,
            tasks: 0,
            closedTarget: at,
          })),
        },
      },
    },
    /^published-ports warning: .* do not listen on port 91-94$/,
  ],
  'a target that looks ready, but for which two nodes answer 502': [
    { routes: oneRoute, observations: { n1: { gatewayErrors }, n2: { gatewayErrors } } },
    /^routes warning: n1 and n2: requests to web have failed in the last minute: "reset"$/,
  ],
  'a path that loses large packets, so that its node cannot be checked': [
    { results: { n2: silent }, observations: { n1: lossyTo('n2'), n3: lossyTo('n2') } },
    /^cluster-ports error: the path between n2 and n1 and n3 has a smaller MTU .* 1400 arrive/,
  ],
  'a port that another program has on one address': [
    { observations: { n2: { ports: [{ ...webPort, bindError: 'in use', isPartlyBound: true }] } } },
    /^published-ports warning: n2: cannot open 80\/tcp \(web\) on every address: "in use"/,
  ],
  'ports that other programs have on different addresses': [
    {
      observations: {
        n2: {
          ports: [
            { ...webPort, bindError: 'in use at 127.0.0.1' },
            { ...webPort, port: '81/tcp', bindError: 'in use at 127.0.0.53' },
          ],
        },
      },
    },
    /^published-ports error: n2: cannot open 80\/tcp \(web\): "in use at 127.0.0.1\b/,
    /^published-ports error: n2: cannot open 81\/tcp \(web\): "in use at 127.0.0.53\b/,
  ],
  'one port into one of 100 nodes, which also breaks its overlay traffic': [
    { size: 100, isBlocked: (_, to, kind) => to === 'n7' && kind === 'data-path' },
    /^cluster-ports error: 4789\/tcp is blocked from n1, .* and 94 more to n7 /,
  ],
  'one port between all of 100 nodes': [
    { size: 100, isBlocked: (_from, _to, kind) => kind === 'gossip-udp' },
    /^cluster-ports warning: 7946\/udp is blocked between n1, .* and 95 more \(/,
  ],
  'two ports out of one node': [
    { isBlocked: (from, _, kind) => from === 'n2' && kind.startsWith('gossip') },
    /^cluster-ports error: 7946\/tcp and 7946\/udp are blocked from n2 to n1 and n3 /,
  ],
  'one port into several nodes': [
    { size: 20, isBlocked: (_, to, kind) => /^n[4-8]$/.test(to) && kind === 'gossip-udp' },
    /^cluster-ports warning: 7946\/udp is blocked between n4, n5, n6, n7 and n8, and to them from n1, /,
  ],
  'one port between two nodes, in both directions': [
    { isBlocked: (from, to, kind) => from !== 'n1' && to !== 'n1' && kind === 'control' },
    /^cluster-ports error: 2377\/tcp is blocked between n2 and n3 \(/,
  ],
  'one port into and out of one node': [
    { size: 5, isBlocked: (from, to, kind) => [from, to].includes('n2') && kind === 'control' },
    /^cluster-ports error: 2377\/tcp is blocked from n1, n3, n4 and n5 to n2 and back /,
  ],
  'a daemon that is starting, and not the firewall': [
    {
      results: { n3: silent },
      transitions: { n3: 'starting' },
      isBlocked: (_, to, kind) => to === 'n3' && ['control', 'data-path'].includes(kind),
    },
    /^nodes warning: n3: meshd is starting/,
  ],
  'a machine that has made a cluster of its own, and not its load': [
    {
      results: { n3: { ...silent, isForeign: true } },
      isBlocked: (_, to, kind) => to === 'n3' && kind === 'gossip-udp',
    },
    /^nodes error: n3: the machine now belongs to another cluster/,
  ],
  'a daemon that answers pings, but has not announced itself': [
    {
      size: 2,
      results: { n2: silent },
      observations: {
        n1: {
          peers: clusterPortKinds.map((kind) => {
            const error = ['control', 'gossip-tcp'].includes(kind) ? 'ECONNREFUSED' : null
            return { node: 'n2', kind, port: ports[kind], error }
          }),
        },
      },
    },
    /^nodes warning: n2: meshd is starting/,
  ],
  'a daemon that opened its ports during the probes': [
    { transitions: { n3: 'starting' }, isBlocked: (_, to) => to === 'n3' },
  ],
  'the control port of a node that therefore is not checked': [
    { results: { n3: silent }, isBlocked: (_, to, kind) => to === 'n3' && kind === 'control' },
    /^cluster-ports error: 2377\/tcp is blocked from n1 and n2 to n3 /,
  ],
  'two machines that are off, and no quorum': [
    { results: { n2: silent, n3: silent }, isBlocked: () => true, hasQuorum: false },
    /^nodes error: n2 and n3: no response on any cluster port/,
    /^raft error: there is no quorum, which needs 2 of 3 managers \(missing: n2 and n3\)/,
  ],
  'a worker that is cut off, while the managers may have a quorum': [
    {
      size: 4,
      self: 'n4',
      hasQuorum: null,
      isBlocked: () => true,
      results: { n1: { kind: 'skipped' }, n2: { kind: 'skipped' }, n3: { kind: 'skipped' } },
    },
    /^nodes error: n1, n2 and n3: no response on any cluster port/,
    /^raft error: this worker reaches no quorum/,
  ],
  'a node that rejects the request': [{ results: { n2: silent } }, /^nodes error: n2: not checked/],
  'an ingress that does not run, which also closes its data path': [
    {
      observations: { n2: { ports: null } },
      isBlocked: (_, to, kind) => to === 'n2' && kind === 'data-path',
    },
    /^published-ports error: n2: the ingress is not running/,
  ],
  'a follower that lags': [{ observations: { n2: lagging } }, /^raft error: n2: .* by 6/],
  'a follower that lags behind a full disk': [
    { observations: { n2: { ...lagging, ...disk(0.01, 10) } } },
    /^disk error: n2: /,
  ],
  'a hanging disk, behind which a follower lags and drops packets': [
    { hanging: ['n2'], observations: { n2: lagging }, dropsPackets: (_, to) => to === 'n2' },
    /^disk error: n2: the disk of \/d does not complete writes/,
  ],
  'hanging disks that cost the quorum': [
    { hanging: ['n1', 'n2'], hasQuorum: false },
    /^disk error: n1 and n2: /,
    /^raft error: there is no quorum, because n1 and n2 cannot write to disk/,
  ],
  'a low disk, and a large one with a small share free': [
    { observations: { n1: disk(0.5, 10), n2: disk(50, 1000) } },
    /^disk warning: n1: /,
  ],
  "the coordinator's own clock": [
    { aheadMs: { n2: 60_000, n3: 60_000 } },
    /^clocks error: n1: the clock is 60 s behind/,
  ],
  'a wrong clock beside a node that states a large uncertainty': [
    { aheadMs: { n3: 60_000 }, uncertainNodes: ['n2'] },
    /^clocks error: n3: the clock is 60 s ahead/,
  ],
  'no quorum, although a worker says that it leads': [
    {
      size: 4,
      hanging: ['n1', 'n2'],
      hasQuorum: false,
      observations: {
        n1: { raft: { isLeader: false, appliedIndex: 10 } },
        n4: { raft: { isLeader: true, appliedIndex: 10 } },
      },
    },
    /^disk error: n1 and n2: /,
    /^raft error: there is no quorum/,
  ],
  'an offset that slow responses explain': [{ aheadMs: { n2: 3000 }, uncertaintyMs: 2500 }],
  'an offset that the slow responses of most nodes explain': [
    { aheadMs: { n2: -6000, n3: -6000 }, uncertainNodes: ['n2', 'n3'] },
  ],
  'overlay packets of one node': [
    { size: 10, dropsPackets: (from, to) => from === 'n4' || to === 'n4' },
    /^networks error: on net, no traffic passes between the containers on n4 and /,
  ],
  'overlay packets of all nodes': [
    { size: 10, dropsPackets: () => true },
    /^networks error: on net, no traffic passes between the containers on any of /,
  ],
  'a replaced library, but not in an old ingress': [
    {
      observations: {
        n1: { processes: [{ name: 'old ingress', replaced: ['/lib/libc.so.6'] }] },
        n2: { processes: [{ name: 'ingress', replaced: ['/lib/libc.so.6'] }] },
      },
    },
    /^processes warning: n2: an update has replaced \/lib\/libc.so.6, but has not reached the ingress$/,
  ],
  'a CA that expires': [{ caNotAfterMs: nowMs + dayMs }, /^certificates warning: the cluster's CA/],
  'a short-lived ACME certificate, and an unused one that expired': [
    {
      edgeCertificates: [
        certificate(3, acme),
        certificate(-1, { Source: 'acme', Status: 'expired' }),
      ],
    },
  ],
  'a certificate that is no longer renewed, long before its end': [
    { edgeCertificates: [certificate(900, { ...acme, OrderedNames: [], LastError: 'off' })] },
  ],
  'a certificate that is no longer renewed, near its end': [
    { edgeCertificates: [certificate(9, { ...acme, OrderedNames: [], LastError: 'off' })] },
    /^certificates warning: the edge's certificate for a.test expires at/,
  ],
  'an own certificate that expired, and a renewal that fails': [
    { edgeCertificates: [certificate(-1, {}), certificate(9, { ...acme, LastError: 'refused' })] },
    /^certificates error: the edge's certificate for a.test expired at/,
    /^certificates warning: the edge's certificate for a.test expires at/,
  ],
}

for (const [name, [faults, ...expected]] of Object.entries(cases)) {
  test(`${name}: ${expected.length} findings`, () => {
    const findings = findingsOf(faults)
    assert.equal(findings.length, expected.length, findings.join('\n'))
    for (const [at, pattern] of expected.entries()) assert.match(findings[at] ?? '', pattern)
  })
}

test('reports an access log that loses lines', () => {
  const accessLog = { path: '/a.log', isFailing: false, lostLines: 3, reason: 'EIO' }
  assert.match(
    findingsOf({ observations: { n2: { accessLog } } }).join(),
    /\/a.log has lost 3 lines: "EIO"/,
  )
})

test('reports broken routes, failing servers and the route labels of containers', () => {
  const routes = {
    count: 2,
    broken: ['route a is not served'],
    conflicts: ['route b takes its requests'],
    trust: ['the range includes the nodes'],
    failingServers: ['nas:80'],
    listings: [{ subject: 'container c', problem: 'its node is not chosen', hint: 'choose it' }],
  }
  assert.match(
    findingsOf({ routes }).join(),
    /error: route a is not served.*warning: route b takes.*includes the nodes.*fails for nas:80.*container c: its node is not chosen/,
  )
})

test('a routing fault is named, and explains the probes that fail because of it', () => {
  const fault = { network: 'net', gateway: '10.0.0.1' }
  const findings = findingsOf({
    dropsPackets: (from, to) => from === 'n2' || to === 'n2',
    observations: {
      n1: { routingFaults: [{ ...fault, kind: 'gateway-needed' }] },
      n2: { routingFaults: [{ ...fault, kind: 'misrouted' }] },
    },
  })
  assert.equal(findings.length, 2)
  assert.match(findings[0] ?? '', /n1: the gateway 10.0.0.1 of net is also an address, a router/)
  assert.match(findings[1] ?? '', /n2: the packets of net are not routed to its bridge/)
})

const loadFindings = (slots: number, reason: string, ageMs: number): string => {
  const refusals = [{ reason, lastAtMs: nowMs - ageMs, lastSource: '192.0.2.7' }]
  const load = { slots, maxSlots: 440, bound: 'descriptors', refusals } as const
  return findingsOf({ observations: { n2: { load } } }).join('\n')
}

test('warns of a full ingress and of its own recent refusals, but not of fixed limits', () => {
  assert.match(
    loadFindings(0, 'source-share', 120_000),
    /heaviest clients, last 192\.0\.2\.7, 2 min ago/,
  )
  assert.match(loadFindings(400, 'inflightreq', 0), /holds 400 of at most 440 sockets and requests/)
  assert.equal(loadFindings(0, 'source-share', 2 * dayMs), '')
  assert.equal(loadFindings(0, 'max-requests', 0), '')
})

test('warns of a disk that has lately failed buffered bodies', () => {
  assert.match(loadFindings(0, 'spool-space', 0), /`buffering` for lack of disk space/)
  assert.match(loadFindings(0, 'spool-disk', 0), /could not write or read the files of `buffering`/)
})

function findingsWith(...nodes: { name: string; isDown: boolean }[]): string {
  const selection = { constraints: ['node.labels.edge==true'], nodes }
  const routes = { count: 1, broken: [], failingServers: [], listings: [], selection }
  return findingsOf({ routes: { ...routes, conflicts: [], trust: [] } }).join()
}

test('reports that no running node serves the edge', () => {
  assert.match(findingsWith(), /no running node serves the edge: none meets node.labels.edge==true/)
  assert.match(findingsWith({ name: 'n2', isDown: true }), /only n2 can/)
  assert.equal(findingsWith({ name: 'n2', isDown: true }, { name: 'n3', isDown: false }), '')
})

function checkWithEdgeOn(name: string, hasQuorum: boolean | null): string | undefined {
  const selection = { constraints: ['node.labels.edge==true'], nodes: [{ name, isDown: false }] }
  const lists = { broken: [], conflicts: [], trust: [], failingServers: [] }
  const routes = { ...lists, count: 1, listings: [], selection }
  return reportOf({ hasQuorum, routes }).Checks.find(({ Name }) => Name === 'routes')?.Status
}

test('skips the routes on a worker that does not serve the edge', () => {
  assert.equal(checkWithEdgeOn('n2', null), 'skipped')
  assert.equal(checkWithEdgeOn('n1', null), 'ok')
  assert.equal(checkWithEdgeOn('n2', true), 'ok')
})

test('the names and the order of the checks stay, because scripts rely on them', () => {
  assert.equal(
    reportOf({})
      .Checks.map(({ Name }) => Name)
      .join(' '),
    'nodes engine kernel confinement processes cluster-ports clocks disk raft certificates services published-ports addresses routes access networks volumes images jobs traffic backups notifications',
  )
})

const checkOf = (
  name: string,
  severities: ('error' | 'warning')[],
  fields: Partial<DoctorCheck> = {},
): DoctorCheck => ({
  name,
  needsManager: false,
  findings: () => severities.map((severity) => ({ severity, what: 'p', hint: 'r' })),
  summary: () => 'all',
  ...fields,
})

test('a row alone gives a check its status, its summary and its place among the findings', () => {
  const skipped = { summary: () => ({ skipped: 'none' }) }
  const checks = [
    checkOf('a', ['warning'], skipped),
    checkOf('b', ['warning', 'error']),
    checkOf('c', [], skipped),
    checkOf('d', []),
  ]
  const { Status, Checks, Findings } = diagnose(checks, examinationOf())
  assert.equal(Status, 'error')
  assert.deepEqual(
    Checks.map((it) => `${it.Name} ${it.Status} ${it.Summary}`),
    ['a warning none', 'b error all', 'c skipped none', 'd ok all'],
  )
  assert.deepEqual(
    Findings.map((it) => `${it.Check} ${it.Severity}`),
    ['b error', 'a warning', 'b warning'],
  )
})

test('a worker that reaches no manager names the way to a new cluster, and no `node rm`', () => {
  const skipped = { kind: 'skipped' } as const
  const worker = {
    size: 4,
    self: 'n4',
    hasQuorum: null,
    results: { n1: skipped, n2: skipped, n3: skipped },
  }
  const remediesOf = (reached: string): string =>
    reportOf({ ...worker, isBlocked: (_, to) => to !== reached })
      .Findings.map(({ Remedy }) => Remedy)
      .join()
  assert.match(remediesOf('none'), /lost for good.*cluster recover/)
  assert.doesNotMatch(remediesOf('none'), /node rm|on a manager/)
  assert.doesNotMatch(remediesOf('n1'), /swarm leave/)
})

test('a worker skips the checks that need a manager', () => {
  const checks = [checkOf('a', ['error'], { needsManager: true })]
  assert.equal(diagnose(checks, examinationOf()).Status, 'error')
  assert.deepEqual(diagnose(checks, examinationOf({ hasQuorum: null })), {
    Status: 'ok',
    Checks: [{ Name: 'a', Status: 'skipped', Summary: 'needs a manager' }],
    Findings: [],
    Nodes: [],
  })
  const skipped = reportOf({ hasQuorum: null }).Checks.filter(
    (it) => it.Summary === 'needs a manager',
  )
  assert.equal(
    skipped.map(({ Name }) => Name).join(' '),
    'raft services access volumes images jobs traffic backups notifications',
  )
})

test('an overloaded node is named as such, and no firewall or clock is blamed', () => {
  const error = 'cannot be reached: no response within 30 s'
  for (const faults of [
    {
      observations: { n2: { pausedMs: 4500 } },
      isBlocked: (_from, to, kind) => to === 'n2' && kind === 'gossip-udp',
    },
    { results: { n2: { kind: 'silent', error, isSlow: true } } },
  ] satisfies Faults[]) {
    const findings = reportOf(faults).Findings
    assert.deepEqual(
      findings.map(({ Nodes }) => Nodes),
      [['n2']],
    )
    assert.match(findings[0]?.Remedy ?? '', /^check the CPU load/)
  }
})

const rowsOf = (faults: Faults): Record<string, string> =>
  Object.fromEntries(
    reportOf(faults).Checks.map((it) => [it.Name, `${describeStatus(it)}: ${it.Summary}`]),
  )

test('no check of the nodes is ok while one of them is not checked', () => {
  const rows = rowsOf({ results: { n3: silent }, isBlocked: (_, to) => to === 'n3' })
  assert.deepEqual(
    Object.values(rows).filter((row) => row.startsWith('ok')),
    [],
  )
  assert.equal(rows['disk'], 'partly checked: 2 nodes; not checked: n3 (no response)')
})

test('a check with nothing to check is not ok', () => {
  const rows = rowsOf({})
  for (const name of ['routes', 'volumes', 'images', 'jobs', 'traffic', 'backups']) {
    assert.match(rows[name] ?? '', /^not checked: /, name)
  }
  for (const name of ['nodes', 'engine', 'kernel', 'cluster-ports', 'clocks', 'disk', 'networks']) {
    assert.match(rows[name] ?? '', /^ok: /, name)
  }
})

const without = (measurement: Measurement): Faults => ({
  observations: { n2: { unmeasured: [measurement] } },
})

test('a measurement that failed, or whose failure another check explains, is not ok', () => {
  const gaps: [string, Faults][] = [
    ['engine', without('engine-rules')],
    ['engine', without('engine-processes')],
    ['kernel', without('sysctls')],
    ['disk', without('meshd-disk')],
    ['disk', without('engine-disk')],
    ['clocks', { uncertainNodes: ['n2'] }],
    ['raft', { hanging: ['n2'], observations: { n2: lagging } }],
    ['networks', { isBlocked: (_, to, kind) => to === 'n2' && kind === 'data-path' }],
    ['cluster-ports', { transitions: { n2: 'starting' }, isBlocked: (_, to) => to === 'n2' }],
  ]
  for (const [name, faults] of gaps) {
    assert.match(rowsOf(faults)[name] ?? '', /^partly checked: .*; not checked: .*n[12]/, name)
  }
})

const waits = (node: string): Finding => {
  const what = `a task waits for ${node}`
  return { severity: 'error', nodes: [node], what, hint: 'move it', followsOutage: true }
}

test('the finding about a lost home names what waits, and has one remedy', () => {
  const cluster = new HomeCluster()
  cluster.deploy('db', { on: 'c' })
  cluster.setMember('c', 'dead')
  cluster.wait(60_000)
  const lost = idOf('c')
  const faults: Faults = {
    view: cluster.view,
    ids: [idOf('a'), idOf('b'), lost],
    results: { [lost]: silent },
    isBlocked: (_, to) => to === lost,
  }
  const checks = [...doctorChecks, checkOf('a', [], { findings: () => [waits('c')] })]
  const [{ Problem, Remedy } = assert.fail()] = reportOf(faults, checks).Findings
  assert.match(
    Problem,
    /^c: no response .*\n- .* db waits for volume data \(no backup\)[^]*\n- a task waits for c/,
  )
  assert.match(Remedy, /^start c again, which loses nothing; if it is lost, [^;]*$/)
})

test('what follows from the outage of a node is part of its finding', () => {
  const checks = [...doctorChecks, checkOf('a', [], { findings: () => [waits('n3'), waits('n2')] })]
  const faults: Faults = { results: { n3: silent }, isBlocked: (_, to) => to === 'n3' }
  const { Findings, Checks } = reportOf(faults, checks)
  assert.equal(Findings.length, 2)
  assert.match(Findings[0]?.Problem ?? '', /^n3: no response .*:\n- a task waits for n3$/)
  assert.match(Findings[0]?.Remedy ?? '', /; or else, move it$/)
  const separate = {
    Severity: 'error',
    Nodes: ['n2'],
    Problem: 'a task waits for n2',
    Remedy: 'move it',
  }
  assert.deepEqual(Findings[1], { Check: 'a', ...separate })
  assert.equal(Checks.at(-1)?.Status, 'error')
})

test('each effect of an outage is printed on one line of its own', () => {
  const forged = { ...waits('n3'), what: 'a name\n- from a worker' }
  const checks = [...doctorChecks, checkOf('a', [], { findings: () => [waits('n3'), forged] })]
  const faults: Faults = { results: { n3: silent }, isBlocked: (_, to) => to === 'n3' }
  assert.match(
    formatReport(reportOf(faults, checks)),
    /^error: n3: .*\. Meanwhile:\n {2}- a task waits for n3\n {2}- a name.*worker\n {2}try: .*\n$/,
  )
})

test('a daemon counts as starting only by its own word, and only while it gossips', () => {
  const id = nodeId('n2')
  const of = (ageMs: number, isRestoring: boolean, state = 'alive') => {
    const members = new Map([[id, { state, incarnation: nowMs - ageMs } as Member]])
    const restoring = new Set(isRestoring ? [id] : [])
    return transitionOf({ ...examinationOf().view.observed, members, restoring }, id, nowMs)
  }
  assert.deepEqual(
    [of(1000, false), of(20_000, false), of(20_000, true), of(dayMs, true), of(1000, true, 'dead')],
    ['starting', undefined, 'starting', 'stuck', undefined],
  )
})

test('an address to listen on is reported only if every node lacks it', () => {
  const lacking = { ports: [{ ...webPort, missingAddresses: ['10.0.0.7'] }] }
  const observations = { n1: lacking, n2: lacking, n3: lacking }
  assert.deepEqual(findingsOf({ observations }), [
    'published-ports error: no node has the address 10.0.0.7, so nothing listens there on 80/tcp',
  ])
  assert.deepEqual(findingsOf({ observations: { ...observations, n3: { ports: [webPort] } } }), [])
  assert.doesNotMatch(findingsOf({ observations, results: { n3: silent } }).join(), /10\.0\.0\.7/)
})

test("an entry point that takes a node's address from the public sites is an error", () => {
  const takenAddress = { address: '10.0.0.7', by: 'lan', from: 'web' }
  const observations = { n1: { ports: [{ ...webPort, takenAddress }] } }
  assert.match(
    findingsOf({ observations }).join(),
    /error.* lan takes 80\/tcp of the node's address 10\.0\.0\.7, so the sites of web do not/,
  )
})

test('no text of a node becomes a remedy, or a line of the report', () => {
  const text = 'broken\nTry: planted (try: run planted)'
  const protections = {
    hasNoNewPrivs: false,
    hasFilter: false,
    hasLandlock: false,
    hasRestrictedRings: false,
  }
  const sizes = { mtu: 1500, workingMtu: 1400, deviceMtu: 1400 }
  const n2: Partial<NodeObservation> = {
    engine: { version: '', error: text },
    kernel: { overlayError: text, secretsError: text, lacksForwarding: false, conntrackUsage: 0 },
    ingress: { isMeantConfined: true, uid: 0, capabilityCount: 0, ...protections, error: text },
    exposedTokenFile: text,
    backupProblems: [{ target: text, text }],
    firewall: { name: 'ufw' },
    peers: [{ node: text, kind: 'control', port: text, error: text }],
    ports: [
      { ...webPort, bindError: text },
      { ...webPort, port: text },
    ],
    mtu: {
      lossyPaths: [{ node: text, device: text, ...sizes }],
      bridge: { name: text, device: text, ...sizes },
    },
  }
  const n1 = { peerPorts: [{ node: 'n2', port: text, error: text }] }
  const { Findings } = reportOf({ observations: { n1, n2 } })
  assert.equal(Findings.length, 11)
  for (const { Problem, Remedy } of Findings) {
    assert.doesNotMatch(Remedy, /planted/)
    assert.doesNotMatch(Problem, /\n/)
  }
})

test('warns of exactly two managers', () => {
  assert.deepEqual(
    [1, 2, 3].map((size) => findingsOf({ size })),
    [
      [],
      [
        'raft warning: the cluster has two managers, n1 and n2, and loses its quorum if either fails',
      ],
      [],
    ],
  )
})

test('names a node that had no turn, and does not call it silent', () => {
  const { Status, Findings, Checks } = reportOf({ results: { n3: { kind: 'out-of-time' } } })
  assert.deepEqual([Status, Findings.map(({ Nodes }) => Nodes)], ['warning', [['n3']]])
  const clocks = Checks.find(({ Name }) => Name === 'clocks')
  assert.match(clocks?.Summary ?? '', /not checked: n3 \(the time ran out\)$/)
})

test('prints one line or the findings, and the table only on request', () => {
  const checks = doctorChecks.filter(({ name }) => ['nodes', 'clocks', 'networks'].includes(name))
  const textOf = (faults: Faults, verbose = false) =>
    formatReport(reportOf(faults, checks), { verbose })
  assert.equal(textOf({}), 'No problems found on 3 nodes.\n')
  assert.match(textOf({ networks: ['net', 'empty'] }), /^.* Only partly checked: networks\.\n$/)
  assert.equal(
    textOf({ size: 2, hasQuorum: null, results: { n2: { kind: 'skipped' } } }),
    'No problems found on n1. The other nodes were not checked.\n',
  )
  assert.match(textOf({ results: { n3: silent } }), /^error: n3.*\n {2}try: .*\n$/)
  assert.match(textOf({ results: { n3: silent } }, true), /^error: .*\n.*\n\nCHECK +STATUS/)
})

test('names P-256 keys in a note, which is no finding', () => {
  const cluster = new FakeCluster()
  for (const name of ['old', 'new']) cluster.addNode(name)
  cluster.patchNode('old', (node) => {
    const { KeyType: _, ...Mesh } = node.Mesh
    return { ...node, Mesh }
  })

  const checks = doctorChecks.filter(({ name }) => name === 'certificates')
  const types = { caKeyType: 'P-256', userCaKeyType: 'P-256', accountKeyType: 'P-256' }
  const report = reportOf({ view: cluster.view, ...types }, checks)
  assert.equal(report.Status, 'ok')
  assert.deepEqual(formatReport(report).trim().split('\n'), [
    'No problems found on 3 nodes.',
    "note: the cluster's CA has a P-256 key; unless it is your own or an external CA, `meshctl swarm ca --rotate` replaces it",
    'note: the keys of old are P-256; a node gets a new key when it leaves and joins again, while another manager runs',
    "note: the users' CA has a P-256 key; to replace it, remove all users, and add them again",
    'note: the ACME account has a P-256 key; `meshctl cert rotate-account` replaces it',
  ])
})
