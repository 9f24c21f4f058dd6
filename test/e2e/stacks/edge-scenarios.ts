import assert from 'node:assert/strict'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { waitFor } from '#test/support/eventually.ts'
import { getOver } from '#test/support/http.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { dockerOn, ok, succeeded } from '#test/support/meshctl.ts'
import {
  createService,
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
    command: [sh, -c, 'hostname | tee /tmp/verify >/tmp/index.html && httpd -p 81 -h /tmp && exec httpd -f -p 80 -h /tmp']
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
  name: "a stack with Traefik's labels is served on every node, keeps its login until a risk is accepted, and is updated without a failed request",
  needsDockerCli: true,
  async run(fixture) {
    const [n1, n2] = fixture.machines
    const file = join(fixture.dir, 'edge-stack.yaml')
    await writeFile(file, stackFile)
    await ok(n1, 'edge', 'update', '--entrypoint-add', `web=${port},websecure=${port + 1}`)
    await ok(n1, 'edge', 'enable')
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
    const broken = await n1.daemon.meshctl('service', 'update', 'site_app')
    assert.equal(broken.code, 1)
    assert.match(broken.stderr, /is not served\nwhy: route admin: .*missing@file/)

    const portFlag = '--label-add=traefik.http.services.app.loadbalancer.server.port'
    const repair = '--label-add=traefik.http.routers.admin.middlewares=sso'
    const failures = await fixture.underLoad(port, fixture.machines, async () => {
      await ok(n1, 'service', 'update', repair, `${portFlag}=81`, 'site_app')
      assert.deepEqual(idsOf(await runningTasksOf(fixture, 'site_app')), before)
      await ok(n1, 'service', 'update', '--force', `${portFlag}=80`, 'site_app')
    })
    assert.deepEqual(failures, [])
    assert.ok(idsOf(await runningTasksOf(fixture, 'site_app')).every((id) => !before.includes(id)))

    const refused = await n1.daemon.meshctl('service', 'rm', 'site_auth')
    assert.equal(refused.code, 4, refused.stderr)
    await waitForStatus(fixture, 'sso.example.com', 200)

    const accept = ['sso', 'admin'].map((name) => `--accept=route:${name}.example.com:site`)
    await ok(n1, 'service', 'rm', ...accept, 'site_auth')
    await waitForStatus(fixture, 'sso.example.com', 500)
    await ok(n1, 'stack', 'rm', 'site')
    await ok(n1, 'edge', 'disable')
  },
}

const composeFile = `
services:
  web:
    build: .
    container_name: front
    stop_signal: SIGKILL
    labels: [traefik.enable=true, 'traefik.http.routers.front.rule=Host(\`front.test\`)']
  client: &idle { image: busybox, command: [sleep, '1000'], stop_signal: SIGKILL }
  offline: { <<: *idle, network_mode: none }
  monitor: { <<: *idle, network_mode: host, pid: host }
`

const dockerfile = `FROM busybox
EXPOSE 53/udp 8081 9000
CMD echo front >/tmp/index.html && exec httpd -f -p 8081 -h /tmp
`

const composeStack: Scenario = {
  name: 'a Compose file keeps its routes, its container names and its namespaces as a stack',
  only: 'docker',
  needsDockerCli: true,
  longReason: 'rule-tested-in-ci',
  async run(fixture) {
    const [n1, n2] = fixture.machines
    const dir = join(fixture.dir, 'moved')
    await mkdir(dir)
    await writeFile(join(dir, 'compose.yaml'), composeFile)
    await writeFile(join(dir, 'Dockerfile'), dockerfile)
    await ok(n1, 'edge', 'update', '--entrypoint-add', `web=${port},websecure=${port + 1}`)
    await ok(n1, 'edge', 'enable')
    await ok(n1, 'cluster', 'update', '--allow-privileged')
    // Another engine builds the image, so the manager must pull it to read its ports.
    const env = { ...process.env, DOCKER_HOST: `unix://${n2.engine?.socket}` }
    const args = ['stack', 'deploy', '--build', '-c', join(dir, 'compose.yaml'), 'moved']
    const { err } = await succeeded(meshctl(n1.daemon.socketPath, args, { env, speedup: 1 }))
    assert.match(err, /^pulling moved-web\S* on the manager/m)
    await waitForStatus(fixture, 'front.test', 200)
    const exec = async (service: string, script: string): Promise<string> =>
      (await ok(n1, 'exec', `moved_${service}`, 'sh', '-c', script)).trim()
    assert.equal(await exec('client', 'wget -qO- http://front:8081'), 'front')
    assert.equal(await exec('offline', 'ip -o addr | grep -vc " lo "; true'), '0')
    assert.match(await exec('monitor', 'ls /sys/class/net'), /^docker0$/m)
    assert.match(await exec('monitor', 'ps'), /dockerd/)
    await ok(n1, 'stack', 'rm', 'moved')
    await ok(n1, 'image', 'rm', 'moved-web')
    await ok(n1, 'cluster', 'update', '--allow-privileged=false')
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
    await ok(n1, 'edge', 'update', '--entrypoint-add', `web=${port},websecure=${port + 1}`)
    await ok(n1, 'edge', 'enable')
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
      /container tunnel on .*does not read the labels/.test(await ok(n1, 'route', 'ls')),
    )
    await tunnel('rm', '-f', 'tunnel')
    await ok(n1, 'service', 'rm', 'home')
    for (const name of ['edge-front', 'edge-proxy']) {
      await waitFor(`${name} is removed`, async () => (await docker('network', 'rm', name)) !== '')
    }
    await ok(n1, 'edge', 'disable')
  },
}

/** Both services call their Traefik service `app`, and answer with the name of their stack. */
const siteFile = (page: string, labels: readonly string[]): string =>
  JSON.stringify({
    version: '3.8',
    services: {
      web: {
        image: 'busybox',
        command: ['sh', '-c', `echo ${page} >/tmp/index.html && exec httpd -f -p 80 -h /tmp`],
        stop_signal: 'SIGKILL',
        deploy: {
          labels: [
            'traefik.enable=true',
            ...['services.app.loadbalancer.server.port=80', ...labels].map(
              (label) => `traefik.http.${label}`,
            ),
          ],
        },
      },
    },
  })

const guardedSite: Scenario = {
  name: 'a guarded site wins a tie with another stack, and trusts a container only by its exact subnet',
  only: 'docker',
  needsDockerCli: true,
  longReason: 'rule-tested-in-ci',
  async run(fixture) {
    const [n1, n2] = fixture.machines
    const ports = ['--entrypoint-add', `web=${port},websecure=${port + 1}`]
    await ok(n1, 'edge', 'update', ...ports, '--trust', '0.0.0.0/0')
    await ok(n1, 'edge', 'enable')
    const deploy = async (name: string, labels: readonly string[]): Promise<void> => {
      const file = join(fixture.dir, `${name}.json`)
      await writeFile(file, siteFile(name, labels))
      const args = ['stack', 'deploy', '--resolve-image', 'never', '-c', file, name]
      await dockerOn(n1)(...args)
    }
    await deploy('first', [
      'routers.site.rule=Host(`a.test`)',
      'routers.site.middlewares=office',
      'routers.open.rule=Host(`a.test`) && PathPrefix(`/public`)',
      'middlewares.office.ipallowlist.sourcerange=192.0.2.7',
      'middlewares.office.ipallowlist.ipstrategy.depth=1',
    ])
    const rules = ['routers.early.rule=Host(`a.test`)', 'routers.own.rule=Host(`b.test`)']
    // In a tie, the guarded route comes first, although `early` has the first name.
    await deploy('second', rules)
    await waitForStatus(fixture, 'b.test', 200)
    await waitForStatus(fixture, 'a.test', 403)

    const docker = dockerOn(n2)
    const subnet = '10.77.4.0/24'
    await dockerOn(n1)(
      'network',
      'create',
      '-d',
      'overlay',
      '--attachable',
      '--subnet',
      subnet,
      'edge-in',
    )
    await docker('run', '-d', '--name', 'inside', '--network', 'edge-in', ...idle)
    await docker('run', '-d', '--name', 'bridged', ...idle)
    const get = (container: string, address: string, host: string, path = '/'): Promise<string> => {
      const fields = `--header 'Host: ${host}' --header 'X-Forwarded-For: 192.0.2.7'`
      const script = `wget -qO- ${fields} 'http://${address}:${port}${path}' 2>&1 || true`
      return docker('exec', container, 'sh', '-c', script)
    }
    const expect = (pattern: RegExp, ...request: Parameters<typeof get>): Promise<void> =>
      waitFor(`${request.join(' ')} gets ${pattern}`, async () =>
        pattern.test(await get(...request)),
      )
    const name = 'edge.mesh.internal'
    await expect(/ 403 /, 'inside', name, 'a.test')
    for (const { daemon } of [n1, n2]) {
      await expect(/ 403 /, 'inside', daemon.address, 'a.test')
      await expect(/ 403 /, 'bridged', daemon.address, 'a.test')
    }
    await expect(/ 400 /, 'inside', name, 'a.test', '/public/a%2Fb')
    await ok(n1, 'edge', 'update', '--trust', `0.0.0.0/0,${subnet}`)
    await expect(/^first/, 'inside', name, 'a.test')
    for (let round = 0; round < 5; round++) {
      assert.match(await get('inside', name, 'a.test'), /^first/)
      assert.match(await get('inside', name, 'b.test'), /^second/)
    }

    await docker('rm', '-f', 'inside', 'bridged')
    await ok(n1, 'stack', 'rm', 'first', 'second')
    await waitFor(
      'edge-in is removed',
      async () => (await dockerOn(n1)('network', 'rm', 'edge-in')) !== '',
    )
    await ok(n1, 'edge', 'update', '--trust', 'none')
    await ok(n1, 'edge', 'disable')
  },
}

/** They change the settings of the edge, as the others do. */
export const exclusiveEdgeScenarios: readonly Scenario[] = [composeStack, proxyNetwork, guardedSite]

/** The edge in front of real containers. */
export const edgeScenarios: readonly Scenario[] = [traefikStack]
