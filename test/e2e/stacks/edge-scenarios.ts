import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { waitFor } from '#test/support/eventually.ts'
import { getOver } from '#test/support/http.ts'
import { ok } from '#test/support/meshctl.ts'
import {
  createService,
  dockerOn,
  idle,
  idsOf,
  runningTasksOf,
  timeoutMs,
  type Scenario,
} from '../engines/scenario-context.ts'

const port = 18_580

/** No service publishes a port, and `auth` has no label and only an internal network. */
const stackFile = `
version: '3.8'
services:
  app:
    image: busybox
    command: [sh, -c, 'hostname | tee /tmp/verify >/tmp/index.html && exec httpd -f -p 80 -h /tmp']
    stop_signal: SIGKILL
    deploy:
      replicas: 2
      update_config: { monitor: 200ms }
      labels:
        - traefik.enable=true
        - traefik.http.services.app.loadbalancer.server.port=80
        - traefik.http.routers.app.rule=PathPrefix(\`/\`)
        - traefik.http.routers.sso.rule=Host(\`sso.example.com\`)
        - traefik.http.routers.sso.middlewares=sso
        - traefik.http.middlewares.sso.forwardauth.address=http://auth/verify
        - traefik.http.routers.admin.rule=Host(\`admin.example.com\`)
        - traefik.http.routers.admin.middlewares=missing@file
  auth:
    image: busybox
    command: [sh, -c, 'hostname | tee /tmp/verify >/tmp/index.html && exec httpd -f -p 80 -h /tmp']
    stop_signal: SIGKILL
    networks: [private]
networks:
  private: { internal: true }
`

const waitForStatus = (fixture: EngineFixture, host: string, expected: number): Promise<void> =>
  waitFor(`${host} answers ${expected} on every node`, async () => {
    for (const machine of fixture.machines) {
      const socket = await fixture.connect(machine, port)
      assert.equal((await getOver(socket, { host }, timeoutMs)).status, expected)
    }
    return true
  })

const traefikStack: Scenario = {
  name: "a stack with Traefik's labels is served on every node, and its update fails no request",
  needsDockerCli: true,
  async run(fixture) {
    const [n1, n2] = fixture.machines
    const file = join(fixture.dir, 'edge-stack.yaml')
    await writeFile(file, stackFile)
    await ok(n1, 'edge', 'enable', '--http-port', `${port}`, '--https-port', `${port + 1}`)
    const deploy = ['stack', 'deploy', '--resolve-image', 'never', '-c', file, 'site']
    await dockerOn(n2)(...deploy)
    // Docker's CLI prints the warnings of an update, but drops those of a new service.
    assert.match((await n2.daemon.docker(...deploy)).stderr, /route admin answers 503/)
    await waitForStatus(fixture, 'sso.example.com', 200)
    await waitForStatus(fixture, 'admin.example.com', 503)
    await waitFor('both tasks are routed', async () => {
      const tasks = await ok(n1, 'route', 'ls', '-f', 'name=app', '--format', '{{.Tasks}}')
      return tasks.trim() === '2' && (await runningTasksOf(fixture, 'site_app')).length === 2
    })

    const before = idsOf(await runningTasksOf(fixture, 'site_app'))
    const failures = await fixture.underLoad(port, fixture.machines, async () => {
      await ok(n1, 'service', 'update', '--force', 'site_app')
    })
    assert.deepEqual(failures, [])
    assert.ok(idsOf(await runningTasksOf(fixture, 'site_app')).every((id) => !before.includes(id)))

    await ok(n1, 'service', 'rm', 'site_auth')
    await waitForStatus(fixture, 'sso.example.com', 500)
    await ok(n1, 'stack', 'rm', 'site')
    await ok(n1, 'edge', 'disable')
  },
}

const proxyNetwork: Scenario = {
  name: 'the edge dials from the labelled network, has a name there, and reports container labels',
  only: 'docker',
  needsDockerCli: true,
  longReason: 'variant-in-ci',
  async run(fixture) {
    const [n1, n2] = fixture.machines
    const docker = dockerOn(n1)
    await ok(n1, 'edge', 'enable', '--http-port', `${port}`, '--https-port', `${port + 1}`)
    await docker('network', 'create', '-d', 'overlay', '--attachable', 'edge-front')
    await docker(
      'network',
      'create',
      '-d',
      'overlay',
      '--internal',
      '--subnet',
      '10.77.3.0/24',
      'edge-proxy',
    )
    const labels = [
      'traefik.enable=true',
      'traefik.http.routers.home.rule=PathPrefix(`/`)',
      'traefik.http.services.home.loadbalancer.server.port=80',
    ].flatMap((label) => ['--label', label])
    // The application accepts only its proxy's subnet.
    const script = `printf 'A:10.77.3.0/24\\nD:*\\n' >/tmp/conf; echo home >/tmp/index.html; exec httpd -f -p 0.0.0.0:80 -h /tmp -c /tmp/conf`
    const networks = ['--network', 'edge-front', '--network', 'edge-proxy']
    await createService(fixture, 'home', [...labels, ...networks], ['busybox', 'sh', '-c', script])
    await waitForStatus(fixture, 'home.test', 403)
    await ok(
      n1,
      'service',
      'update',
      '-d',
      '--label-add',
      'traefik.swarm.network=edge-proxy',
      'home',
    )
    await waitForStatus(fixture, 'home.test', 200)

    const tunnel = dockerOn(n2)
    await tunnel('run', '-d', '--name', 'tunnel', '--network', 'edge-front', ...labels, ...idle)
    await waitFor('the container reaches the edge by its name', async () => {
      const body = await tunnel(
        'exec',
        'tunnel',
        'wget',
        '-qO-',
        `http://edge.mesh.internal:${port}/`,
      )
      return body.trim() === 'home'
    })
    await waitFor('the labels of the container are reported', async () =>
      /container tunnel on .*reads no labels/.test(await ok(n1, 'route', 'ls')),
    )
    await tunnel('rm', '-f', 'tunnel')
    await ok(n1, 'service', 'rm', 'home')
    for (const name of ['edge-front', 'edge-proxy']) {
      await waitFor(`${name} is removed`, async () => (await docker('network', 'rm', name)) !== '')
    }
    await ok(n1, 'edge', 'disable')
  },
}

/** They change the settings of the edge, as the others do. */
export const exclusiveEdgeScenarios: readonly Scenario[] = [proxyNetwork]

/** The edge in front of real containers. */
export const edgeScenarios: readonly Scenario[] = [traefikStack]
