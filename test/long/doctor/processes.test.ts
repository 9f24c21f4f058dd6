// The checks of `meshctl doctor` that need no engine, and the secrets of `meshctl doctor --bundle`.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { dayMs, selfSigned } from '#test/support/acme/key-pairs.ts'
import { DaemonCluster, waitUntilUp } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { expectFindings, findLeaks, saveBundle } from '#test/support/doctor.ts'
import { ok } from '#test/support/meshctl.ts'

const [libfaketime] = globSync('/usr/lib/*/faketime/libfaketimeMT.so.1')
const withFaketime = { skip: libfaketime === undefined && 'libfaketime is not installed' }

/** The prefix of a daemon whose wall clock is offset by the content of a file, such as `+30`. */
function fakeClock(path: string): string[] {
  writeFileSync(path, '+0')
  const settings = ['FAKETIME_CACHE_DURATION=1', 'FAKETIME_DONT_FAKE_MONOTONIC=1']
  return ['env', `LD_PRELOAD=${libfaketime}`, `FAKETIME_TIMESTAMP_FILE=${path}`, ...settings]
}

test('a single node is clean, and a full disk and a stopped daemon are explained', async (t) => {
  await using cluster = new DaemonCluster()
  const daemon = cluster.add()
  const data = join(daemon.options.dir, 'data')
  mkdirSync(data)
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=400m,mode=0700', 'tmpfs', data])
  try {
    daemon.start()
    await waitUntilUp(daemon)
    await ok(daemon, 'service', 'create', '--name', 'web', '-p', '8080:80', 'meshd/whoami')
    const text = await ok(daemon, 'doctor', '--strict', '--verbose')
    t.diagnostic(text)
    assert.match(
      text,
      /^No problems found on 1 node\.$[^]*^published-ports +ok +1 port on 1 node$/m,
    )
    const filler = join(data, 'filler')
    execFileSync('fallocate', ['-l', '375M', filler])
    await expectFindings(
      daemon,
      [/^disk error: n1: the disk of .*data has only \d+ of 400 MiB/],
      [],
    )
    rmSync(filler)
    await expectFindings(daemon, [], [])
    const history = join(data, 'history')
    rmSync(history, { recursive: true, force: true })
    writeFileSync(history, '')
    await expectFindings(daemon, [/^disk warning: n1: it cannot keep snapshots of the/], [])
    rmSync(history)
    await expectFindings(daemon, [], [])
    await daemon.stop()
    const { code, stdout } = await daemon.meshctl('doctor')
    assert.equal(code, 5)
    assert.match(stdout, /error: cannot reach meshd.*\n {2}try: start it.*journalctl/)
  } finally {
    await daemon.stop()
    execFileSync('umount', ['-l', data])
  }
})

test('a wrong clock, a frozen follower and a lost quorum are named', withFaketime, async (t) => {
  await using cluster = new DaemonCluster()
  const offset = join(cluster.dir, 'offset')
  const [n1, n2] = await cluster.startNodes('manager', 'manager')
  const n3 = await cluster.startNode('manager', { prefix: fakeClock(offset) })
  await expectFindings(n1, [])
  writeFileSync(offset, '+40')
  for (const daemon of [n1, n3]) {
    await expectFindings(daemon, [/^clocks error: n3: the clock is (39|4[01]) s ahead of that of/])
  }
  writeFileSync(offset, '+0')

  process.kill(n2.pid, 'SIGSTOP')
  try {
    await expectFindings(n1, [/^nodes error: n2: meshd accepts connections but does not respond/])
    await n3.killNode()
    const startedMs = performance.now()
    await expectFindings(n1, [
      /^nodes error: n2: meshd accepts connections/,
      /^nodes error: n3: the machine responds, but meshd does not/,
      /^raft error: there is no quorum, which needs 2 of 3 managers \(missing: n2 and n3\)/,
    ])
    t.diagnostic(`without a quorum: ${Math.round(performance.now() - startedMs)} ms`)
    const { files, stdout, stderr } = await saveBundle(n1)
    assert.match(stdout, /^Saved 1 of 3 nodes/)
    assert.match(stderr, /n2 is missing from the bundle[^]*n3 is missing from the bundle/)
    assert.match(files.get('doctor.txt') ?? '', /no quorum/)
    assert.match(files.get('nodes/n1/daemon.log') ?? '', /meshd is up/)
  } finally {
    process.kill(n2.pid, 'SIGCONT')
  }
})

test('certificates that expire are found, and short-lived ones are not', withFaketime, async () => {
  await using cluster = new DaemonCluster()
  const offset = join(cluster.dir, 'offset')
  const manager = await cluster.startNode('manager')
  await ok(manager, 'swarm', 'update', '--cert-expiry', '1h')
  const worker = await cluster.startNode('worker', { prefix: fakeClock(offset) })
  await expectFindings(manager, [])

  const pair = join(cluster.dir, 'pair.pem')
  const { cert, key } = selfSigned(['soon.example.com'], Date.now() - 85 * dayMs)
  writeFileSync(pair, cert + key)
  await ok(manager, 'cert', 'add', pair)
  const edge = /^certificates warning: the edge's certificate for soon.example.com expires at /
  await expectFindings(manager, [edge])

  const caCert = join(cluster.dir, 'ca.pem')
  const caKey = join(cluster.dir, 'ca.key')
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=short'
  const files = ['-days', '400', '-keyout', caKey, '-out', caCert]
  execFileSync('openssl', [...request.split(' '), ...files], { stdio: 'ignore' })
  await ok(manager, 'swarm', 'ca', '--rotate', '--ca-cert', caCert, '--ca-key', caKey)
  // The worker gets the new root only after the rotation is complete.
  await waitFor('the worker trusts only the new CA', async () => {
    const root = await ok(
      manager,
      'node',
      'inspect',
      '-f',
      '{{.Description.TLSInfo.TrustRoot}}',
      'n2',
    )
    return root === readFileSync(caCert, 'utf8').trim()
  })

  await manager.killNode()
  const managerDown = [/^nodes error: n1: the machine responds, but meshd does not/, /no quorum/]
  writeFileSync(offset, '+55m')
  await expectFindings(worker, [
    ...managerDown,
    /^certificates warning: n2: the node's certificate was not renewed in time, and expires at /,
  ])
  writeFileSync(offset, '+390d')
  await expectFindings(worker, [
    ...managerDown,
    /^certificates error: n2: the node's certificate was not renewed in time, and expired at /,
    /^certificates warning: the cluster's CA expires at /,
  ])
})

test('a bundle holds none of the secrets that were planted everywhere', async () => {
  await using cluster = new DaemonCluster()
  const flags = ['--log-level', 'debug', '--label', 'key=MARKER']
  const manager = await cluster.startNode('manager', { flags, clientConfig: cluster.dir })
  const worker = await cluster.startNode('worker', { flags })
  const file = (name: string, text: string): string => {
    writeFileSync(join(cluster.dir, name), text)
    return join(cluster.dir, name)
  }
  await ok(manager, 'swarm', 'update', '--autolock')
  await ok(manager, 'secret', 'create', '--label', 'Name=MARKER', 'dns', file('a', 'MARKER'))
  await ok(manager, 'config', 'create', 'conf', file('b', 'MARKER'))
  await ok(manager, 'network', 'create', '--label', 'a=MARKER', '-o', 'Name=MARKER', 'net')
  await ok(manager, 'node', 'update', '--label-add', 'a=MARKER', 'n2')
  const { cert, key } = selfSigned(['own.example.com'])
  await ok(manager, 'cert', 'add', file('c', cert + key))
  const closed = `${manager.address}:9/MARKER`
  const acme = ['--acme-directory', `https://${closed}`, '--acme-dns', 'webhook']
  const dns = ['--acme-dns-opt', 'secret=dns', '--acme-dns-opt', `endpoint=https://${closed}`]
  await ok(manager, 'edge', 'update', '--acme', ...acme, ...dns)
  await ok(manager, 'edge', 'enable')
  const headers = { customRequestHeaders: { Name: 'MARKER' } }
  const dynamic = JSON.stringify({ http: { middlewares: { f: { headers } } } })
  await ok(manager, 'edge', 'apply', file('d.yml', dynamic))
  const labels = [
    'traefik.enable=true',
    'traefik.http.routers.a.rule=Host(`a.example.com`) && Header(`X-Key`, `MARKER`)',
    'traefik.http.routers.a.middlewares=b,h,x,f@file',
    'traefik.http.routers.a.tls.certresolver=le',
    'traefik.http.services.a.loadbalancer.server.port=80',
    'traefik.http.middlewares.b.basicauth.users=me:$apr1$MARKER$0123456789012345678901',
    'traefik.http.middlewares.h.headers.customrequestheaders.X-Key=MARKER',
    `traefik.http.middlewares.x.forwardauth.address=http://${closed}`,
  ].flatMap((label) => ['--label', label])
  const create = ['service', 'create', '-d', '--no-resolve-image', '--name']
  const settings = [
    '-e',
    'A=MARKER',
    '--container-label',
    'ID=MARKER',
    '--log-driver',
    'splunk',
    '--log-opt',
    'Name=MARKER',
  ]
  const web = ['web', '--mode', 'global', ...labels, ...settings, '--health-cmd', 'true MARKER']
  await ok(manager, ...create, ...web, 'meshd/whoami')
  await ok(manager, 'service', 'update', '-d', '--env-add', 'A=MARKER2', 'web')
  file('config.json', JSON.stringify({ auths: { 'a.test': { auth: btoa('me:MARKER') } } }))
  const bad = ['bad', '--mode', 'global', '--with-registry-auth', 'a.test/bad']
  await ok(manager, ...create, ...bad, '/no/MARKER', '-pMARKER')
  await waitFor('errors that quote secrets are logged', () => {
    return /MARKER/.test(worker.log()) && /cannot get a certificate/.test(manager.log())
  })
  const tokens = [
    (await ok(manager, 'swarm', 'join-token', '-q', 'worker')).slice(-20),
    (await ok(manager, 'swarm', 'join-token', '-q', 'manager')).slice(-20),
    (await ok(manager, 'swarm', 'unlock-key', '-q')).slice(-20),
  ]
  for (const daemon of [worker, manager]) {
    const { files } = await saveBundle(daemon)
    // Registry credentials are JSON in Base64, which starts with `eyJ`.
    const secrets = ['MARKER', 'eyJ', 'PRIVATE KEY', key.split('\n')[2] ?? '', ...tokens]
    assert.deepEqual(findLeaks(files, secrets), [])
    assert.match(files.get('nodes/n2/routes.json') ?? '', /"middlewares":\["basic-auth",/)
    assert.match(files.get('nodes/n2/metrics.txt') ?? '', /meshd_raft_term/)
    assert.match(files.get('nodes/n2/settings.json') ?? '', /"logLevel": "debug"/)
    assert.equal(
      files.get('state/service.json')?.includes('"A=[redacted]"') === true,
      daemon === manager,
    )
    assert.match(files.get('state/task.json') ?? '', /"PullOptions": "\[redacted\]"/)
    assert.equal(files.has('nodes/n1/daemon.log'), daemon === manager)
  }
})
