import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withColocation, type DataPlaces } from '#clients/compose/stack/colocation.ts'
import type { VolumeCopy } from '#model/volumes/copies.ts'
import { colocatedSourcesOf } from '#model/volumes/mounts.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { load, stackOf } from './fixture.ts'

const route = { 'mesh.route': 'shop.test:80' }
const replicas = (deploy: object = {}, volume = 'up:/up') => ({
  image: 'i',
  volumes: [volume],
  deploy: { replicas: 2, ...deploy },
})
const site = (deploy: object = {}, volume?: string) =>
  replicas({ labels: route, ...deploy }, volume)
const fileOf = (services: object): string =>
  JSON.stringify({ services, volumes: { up: {}, data: {} } })
const nowhere: DataPlaces = { tasks: [], volumes: [] }

/** Returns the names of the services whose replicas are co-located. */
const colocatedIn = ({ services }: ReturnType<typeof withColocation>): string =>
  services
    .flatMap(({ spec }) => (colocatedSourcesOf(spec).length > 0 ? spec.Name : []))
    .sort()
    .join(' ')

const colocatedOf = (services: object): string =>
  colocatedIn(withColocation(stackOf(load(fileOf(services))), [], nowhere))

test('all replicas that mount what a site or a single replica writes to are co-located', () => {
  const traefik = { 'traefik.http.routers.a.rule': 'Host(`a.test`)' }
  assert.equal(colocatedOf({ a: replicas({ labels: traefik }) }), 's_a')
  assert.equal(
    colocatedOf({ a: site(), b: replicas(), c: replicas({}, 'up:/up:ro') }),
    's_a s_b s_c',
  )
  assert.equal(colocatedOf({ a: replicas({ replicas: 1 }), b: site({}, 'up:/up:ro') }), 's_b')
  assert.equal(
    colocatedOf({ a: site({}, '/srv/a:/a'), b: replicas({}, '/srv/a/b:/b:ro') }),
    's_a s_b',
  )
})

test('other replicas spread', () => {
  const tcp = { 'traefik.tcp.routers.a.rule': 'HostSNI(`*`)' }
  for (const a of [
    replicas(),
    replicas({ labels: tcp }),
    site({}, 'up:/up:ro'),
    site({}, '/up'),
    site({}, 'up:/var/log/nginx'),
    site({}, '/var/run/docker.sock:/docker.sock'),
    site({ placement: { max_replicas_per_node: 1 } }),
    site({ mode: 'global', replicas: undefined }),
    site({ labels: { ...route, 'mesh.volume.cache': '/up' } }),
    site({ labels: { ...route, 'mesh.volume.shared': '/up' } }),
    { ...site(), ports: [{ target: 80, published: 80, mode: 'host' }] },
  ]) {
    assert.equal(colocatedOf({ a }), '', JSON.stringify(a))
  }
  const forSwarm = stackOf(load(fileOf({ a: site() }), { isSwarmCompatible: true }))
  assert.equal(colocatedIn(withColocation(forSwarm, [], nowhere)), '')
})

test('replicas that also write data of their own are not co-located', () => {
  const a = replicas({ replicas: 1 })
  const withMount = (mount: unknown) => ({ ...replicas(), volumes: ['up:/up:ro', mount] })
  const perNode = { type: 'bind', source: '/srv/{{.Node.ID}}', target: '/data' }
  for (const mount of ['data:/data', '/srv/db:/data', perNode]) {
    assert.equal(colocatedOf({ a, db: withMount(mount) }), '', JSON.stringify(mount))
  }
  for (const mount of ['data:/data:ro', 'data:/var/log/nginx']) {
    assert.equal(colocatedOf({ a, proxy: withMount(mount) }), 's_proxy', mount)
  }
})

test('replicas stay co-located without their route, until the file demands otherwise', () => {
  const first = withColocation(stackOf(load(fileOf({ a: site() }))), [], nowhere)
  const deployed = first.services.map(({ spec }) => ({ ID: spec.Name, Spec: spec }))
  const next = (a: object, isSwarmCompatible = false): string =>
    colocatedIn(withColocation(stackOf(load(fileOf({ a }), { isSwarmCompatible })), deployed, null))

  assert.equal(next(replicas()), 's_a')
  assert.equal(next(replicas(), true), '')
  assert.equal(next(replicas({ placement: { max_replicas_per_node: 1 } })), '')
  assert.equal(next(replicas({ labels: { 'mesh.volume.cache': '/up' } })), '')
  assert.equal(next({ ...replicas(), volumes: ['up:/up', 'data:/data'] }), '')
})

const placesOf = (ofTasks: string[], ofData: string[]): DataPlaces => {
  const Copies = ofData.map((NodeID) => ({ NodeID, Kind: 'stray', HasData: true }) as VolumeCopy)
  return {
    tasks: ofTasks.map((NodeID) => ({ ServiceID: 's_a', NodeID, DesiredState: 'running' })),
    volumes: [{ Name: 's_up', HomeID: '', Copies }],
  }
}

test('deployed replicas are co-located only if they and their data are on one node, and then stay so', () => {
  const stack = stackOf(load(fileOf({ a: site(), b: replicas() })))
  const asDeployed = ({ services }: typeof stack) =>
    services.map(({ spec }) => ({ ID: spec.Name, Spec: spec }))
  const after = (places: DataPlaces | null) => withColocation(stack, asDeployed(stack), places)

  assert.equal(colocatedIn(after(placesOf(['n1', 'n2'], ['n1']))), '')
  assert.equal(colocatedIn(after(placesOf(['n1', 'n1'], ['n1', 'n2']))), '')
  assert.equal(colocatedIn(after(null)), '')
  const joined = after(placesOf(['n1', 'n1'], ['n1']))
  assert.equal(colocatedIn(joined), 's_a s_b')
  assert.equal(colocatedIn(withColocation(stack, asDeployed(joined), null)), 's_a s_b')
})

test('only the deploy that co-locates replicas says so, with the ways to spread them', async () => {
  await using api = await startApi()
  const args = ['stack', 'deploy', '-d', '--resolve-image', 'never', '-c', '-', 's']
  const deploy = () => succeeded(meshctl(api.socketPath, args, { input: fileOf({ a: site() }) }))
  const { out, err } = await deploy()
  assert.match(
    out,
    /its replicas share s_up, so they run on one machine; .*shared storage.*mesh\.volume\.cache: \/up/,
  )
  assert.doesNotMatch(err, /do not share/)
  assert.match((await deploy()).out, /^no changes$/m)
})
