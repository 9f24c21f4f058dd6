// A Compose file with Traefik's labels, deployed as a stack. What Traefik does was seen with 3.7.1.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { engineFault } from '#node/containers/engine-fault.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { withService } from './fixture.ts'

const run = (api: ApiServer, line: string) => succeeded(meshctl(api.socketPath, line.split(' ')))

const deploy = (api: ApiServer, input: string, ...flags: string[]) =>
  meshctl(api.socketPath, ['stack', 'deploy', '-d', '-c', '-', ...flags, 's'], { input })

const routesOf = async (api: ApiServer): Promise<string> =>
  (await run(api, 'route ls --format {{.Name}}={{.Destination}}')).out.trim()

const labels = (...more: string[]): string =>
  `labels: ${JSON.stringify(['traefik.enable=true', 'traefik.http.routers.r.rule=Host(`a.test`)', ...more])}`

/** Starts an edge whose manager has to pull the image, and counts the pulls. */
async function startEdge(ports: string[] | Error) {
  const pulls: string[] = []
  const api = await startApi({
    exposedPorts(image, pull) {
      if (pull) pulls.push(image)
      if (pulls.length === 0) return Promise.resolve(null)
      return ports instanceof Error ? Promise.reject(ports) : Promise.resolve(ports)
    },
  })
  await run(api, 'edge enable')
  return Object.assign(api, { pulls })
}

test('a route gets the lowest exposed or published port, but unlike in Traefik no UDP port', async () => {
  await using api = await startEdge(['9000/tcp', '53/udp', '8080/tcp'])
  const cases = {
    '': 8080,
    'expose: [3000-3005]': 3000,
    'ports: [90:81]': 81,
    'ports: [90:9999]': 8080,
  }
  for (const [keys, port] of Object.entries(cases)) {
    await succeeded(deploy(api, withService(`${labels()}\n${keys}`)))
    assert.equal(await routesOf(api), `r=s_a:${port}`)
  }
  assert.deepEqual(api.pulls, ['i:latest'])
  const again = await deploy(api, withService(`${labels()}\nports: [90:9999]`))
  assert.match(again.out, /^no changes/)
})

test('a service that no label declares is SERVICE-PROJECT, as under Compose', async () => {
  await using api = await startEdge(['80/tcp'])
  await succeeded(deploy(api, withService(labels('traefik.http.routers.r.service=a-s@docker'))))
  assert.equal(await routesOf(api), 'r=s_a:80')
})

test('a router without a rule gets a warning, because its default host changes', async () => {
  await using api = await startEdge(['80/tcp'])
  assert.doesNotMatch((await deploy(api, withService(labels()))).err, /without a rule/)
  const { err } = await deploy(api, withService('labels: [traefik.enable=true]'))
  assert.match(err, /^warning: -:4: .*without a rule gets another host/m)
  assert.equal(await routesOf(api), 's-a=s_a:80')
})

test('a port label, a disabled service and a dry run pull no image', async () => {
  await using api = await startEdge(['80/tcp'])
  assert.match(
    (await deploy(api, withService(labels()), '--dry-run')).err,
    /a dry run pulls no image/,
  )
  await succeeded(deploy(api, withService('labels: [traefik.enable=false]')))
  const port = 'traefik.http.services.x.loadBalancer.server.port'
  const file = withService(`${labels(`${port}=1`)}\ndeploy: {labels: [${port.toLowerCase()}=2]}`)
  assert.match((await deploy(api, file)).err, /has another value under deploy\.labels/)
  assert.equal(await routesOf(api), 'r=s_a:2')
  assert.deepEqual(api.pulls, [])
})

test('a route without a port is an error that names the label, and changes nothing', async () => {
  const missing = engineFault('engine/image-missing', 'No such image: i')
  for (const [ports, why] of [
    [['53/udp'], 'the image exposes no TCP port'],
    [missing, "cannot read the image's ports: No such image: i"],
  ] as [string[] | Error, string][]) {
    await using api = await startEdge(ports)
    const { index } = api.mesh.view().catalog
    const { code, err } = await deploy(api, withService(labels()))
    const label = 'traefik.http.services.a-s.loadbalancer.server.port'
    assert.ok(err.includes(`error: -:4: services.a.labels: ${why}; set ${label}`), err)
    assert.deepEqual([code, api.mesh.view().catalog.index], [1, index])
  }
})

test('with --compat swarm, the labels stay on the containers', async () => {
  await using api = await startEdge(['80/tcp'])
  const { err } = await succeeded(deploy(api, withService(labels()), '--compat', 'swarm'))
  assert.match(err, /^warning: -:4: .*only under deploy\.labels/)
  assert.doesNotMatch(await routesOf(api), /r=/)
})

test('a mesh. label counts under labels as under deploy.labels, and two values are an error', async () => {
  await using api = await startEdge(['80/tcp'])
  const route = 'labels: [mesh.route=a.test:81]'
  assert.doesNotMatch((await succeeded(deploy(api, withService(route)))).err, /deploy\.labels/)
  assert.match(await routesOf(api), /=s_a:81$/)
  for (const keys of [`deploy: {${route}}`, `${route}\ndeploy: {${route}}`]) {
    const { out } = await succeeded(deploy(api, withService(`${keys}\nrestart: always`)))
    assert.doesNotMatch(out, /Labels/)
  }

  const twice = await deploy(api, withService(`${route}\ndeploy: {labels: [mesh.route=a.test:82]}`))
  assert.match(twice.err, /^error: -:4: .*mesh\.route has another value under deploy\.labels/m)
  const misspelt = await deploy(api, withService('labels: [mesh.rout=a.test:81]'))
  assert.match(misspelt.err, /^error: -:4: services\.a\.labels: label mesh\.rout\b/m)
  assert.match(await routesOf(api), /=s_a:81$/)
})

test('pid: host is refused until the cluster allows privileged services', async () => {
  await using api = await startApi()
  const file = withService('pid: host')
  assert.match(
    (await deploy(api, file)).err,
    /^error: -:4: services\.a\.pid: .*--allow-privileged/m,
  )
  await run(api, 'cluster update --allow-privileged')
  assert.match((await succeeded(deploy(api, file))).err, /access to all its processes/)
})

test('an internal network is refused if it exists with a way out', async () => {
  await using api = await startApi()
  await succeeded(deploy(api, withService('')))
  const file = withService('', 'networks: {default: {internal: true}}')
  assert.match((await deploy(api, file)).err, /^error: .*s_default exists and is not internal/)
  await succeeded(deploy(api, file, '--compat', 'swarm'))
})
