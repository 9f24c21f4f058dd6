// The edge on chosen nodes, and a worker that takes the name of another node, on real engines.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { connect } from 'node:tls'
import { once } from 'node:events'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { createService, idle } from '#test/e2e/engines/scenario-context.ts'
import { waitUntilUp } from '#test/support/daemon.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { eventually } from '#test/support/eventually.ts'
import { getOver } from '#test/support/http.ts'
import { dockerOn, ok } from '#test/support/meshctl.ts'

const timeoutMs = 60_000

/** Waits until exactly these machines serve the site, over HTTP and over HTTPS. */
function waitForEdge(fixture: EngineFixture, expected: readonly Machine[]): Promise<void> {
  return eventually(async () => {
    for (const machine of fixture.machines) {
      if (!expected.includes(machine)) {
        assert.ok(await fixture.isRefused(machine, 80), machine.name)
        continue
      }
      assert.equal((await fixture.get(machine, 80)).status, 200)
      const secure = connect({
        socket: await fixture.connect(machine, 443),
        rejectUnauthorized: false,
      })
      await once(secure, 'secureConnect')
      assert.equal((await getOver(secure, {})).body, 'home\n')
    }
  }, timeoutMs)
}

test('only the chosen nodes serve the edge', { skip: enginesUnavailable() }, async () => {
  await using fixture = await EngineFixture.ofEngines(['system', 'system', 'system'])
  const [n1, n2, n3] = fixture.machines
  await ok(n1, 'node', 'demote', 'n2', 'n3')
  await ok(n1, 'edge', 'update', '--entrypoint-opt=websecure.tls=true')
  await ok(n1, 'edge', 'enable')
  await dockerOn(n1)(
    'network',
    'create',
    '-d',
    'overlay',
    '--attachable',
    '--subnet',
    '10.77.2.0/24',
    'front',
  )
  await dockerOn(n1)(
    'network',
    'create',
    '-d',
    'overlay',
    '--internal',
    '--subnet',
    '10.77.3.0/24',
    'proxy',
  )
  const flags = [
    ...[
      'traefik.enable=true',
      'traefik.swarm.network=proxy',
      'traefik.http.routers.home.rule=PathPrefix(`/`)',
      'traefik.http.services.home.loadbalancer.server.port=80',
    ].flatMap((label) => ['--label', label]),
    ...['front', 'proxy'].flatMap((name) => ['--network', name]),
    '--constraint',
    'node.hostname==n3',
  ]
  // The task runs on a node without the edge, and accepts only the network that its label names.
  const script = `printf 'A:10.77.3.0/24\\nD:*\\n' >/tmp/conf; echo home >/tmp/index.html; exec httpd -f -p 0.0.0.0:80 -h /tmp -c /tmp/conf`
  await createService(fixture, 'home', flags, ['busybox', 'sh', '-c', script])
  await waitForEdge(fixture, [n1, n2, n3])

  await ok(n1, 'node', 'update', '--label-add', 'edge=true', 'n2')
  const failures = await fixture.underLoad(80, [n2], async () => {
    const printed = await ok(n1, 'edge', 'update', '--constraint', 'node.labels.edge==true')
    assert.match(printed, /^The edge is enabled on n2: /)
    await waitForEdge(fixture, [n2])
    await dockerOn(n3)('run', '-d', '--name', 'tunnel', '--network', 'front', ...idle)
    for (let request = 0; request < 100; request++) await fixture.get(n2, 80)
  })
  assert.deepEqual(failures, [])
  const reachByName = (): Promise<void> =>
    eventually(async () => {
      const body = await dockerOn(n3)(
        'exec',
        'tunnel',
        'wget',
        '-qO-',
        'http://edge.mesh.internal/',
      )
      assert.equal(body.trim(), 'home')
    }, timeoutMs)
  const doctor = async (): Promise<string> =>
    (await n1.daemon.meshctl('doctor', '--verbose')).stdout
  await reachByName()
  const report = await doctor()
  assert.match(report, /\d routes? on n2/)
  assert.doesNotMatch(report, /\b(?:80|443)\/tcp/)

  await ok(n1, 'node', 'update', '--label-rm', 'edge', 'n2')
  await waitForEdge(fixture, [])
  assert.match(await doctor(), /no running node serves the edge/)
  await ok(n1, 'node', 'update', '--label-add', 'edge=true', 'n1')
  await waitForEdge(fixture, [n1])
  await reachByName()

  await n2.daemon.stop()
  Object.assign(n2.daemon.options, { name: 'n3' })
  n2.daemon.start()
  await waitUntilUp(n2.daemon)
  await eventually(async () => {
    const message = await ok(n1, 'node', 'inspect', '-f', '{{.Status.Message}}', 'n2')
    assert.match(message, /was not renamed to n3/)
  }, timeoutMs)
  assert.match(await doctor(), /was not renamed to n3/)
  for (const { daemon } of fixture.machines) assert.doesNotMatch(daemon.log(), /forged/)
})
