// What `meshctl swarm import` concludes from the facts about a service.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ServiceSpec } from '#model/docker.ts'
import { sharedMountPointsOf } from '#node/volumes/mount-table.ts'
import { specOf, TwoSides } from './two-sides.ts'

const attached = { Networks: [{ Target: 'net' }] }
const specIn = (side: TwoSides['swarm'], name: string): ServiceSpec =>
  side.services.get(name)?.Spec ?? assert.fail(`no service ${name}`)

async function refusalOf(sides: TwoSides, line: string): Promise<string> {
  const { code, out, err } = await sides.run(line)
  assert.deepEqual([code, sides.writes], [4, []])
  return out + err
}

async function assertPasses(sides: TwoSides, line: string): Promise<void> {
  const { code, err } = await sides.run(line)
  assert.equal(code, 0, err)
}

/** Gives the Swarm a service whose only task has completed. */
function addEnded(sides: TwoSides, name: string, labels = {}): void {
  const Mounts = [{ Type: 'bind', Source: '/dumps', Target: '/d' }]
  sides.swarm.broken.add(name)
  sides.swarm.put(specOf(name, { Mounts }, { RestartPolicy: { Condition: 'none' } }, labels))
  const state = { DesiredState: 'shutdown', Status: { State: 'complete' } }
  const task = { ServiceID: name, NodeID: 'n2', ...state }
  sides.swarm.fixedTasks = [task]
}

test("an application is not separated from its database on Traefik's network", async (t) => {
  const Args = ['--entrypoints.web.address=:8000']
  const sides = new TwoSides(
    t,
    {
      ...specOf('proxy_traefik', { Image: 'traefik:v3', Args }, attached),
      EndpointSpec: { Ports: [{ Protocol: 'tcp', TargetPort: 8000, PublishedPort: 80 }] },
    },
    specOf('app_web', { Env: ['URL=pg://app:hunter2@data_pg/app'] }, attached),
    specOf('data_pg', {}, attached),
    specOf('blog_web', {}, attached),
  )
  sides.edge = { ...sides.edge, RuleSyntax: 'v3', EntryPointDefaults: { web: { AsDefault: true } } }

  const text = await refusalOf(sides, 'app')
  assert.match(text, /data must move too.*app_web names data_pg in variable URL.*network back/)
  assert.doesNotMatch(text, /hunter2|blog/)
  assert.match(await refusalOf(sides, 'data'), /app must move too/)
  for (const line of ['app data', 'blog', 'app --accept link:app_web:data_pg']) {
    await assertPasses(sides, `${line} --dry-run`)
  }
})

test("only a task's own node can say that it has no anonymous volume", async (t) => {
  const sides = new TwoSides(t, specOf('shop_cache', { Image: 'redis' }))
  assert.match(
    await refusalOf(sides, 'shop'),
    /shop_cache loses its anonymous volume at \/data on n2/,
  )
  sides.mountPoints = { n1: [] }
  assert.match(await refusalOf(sides, 'shop'), /shop_db may lose an anonymous volume.*on n2/)
})

/** Returns what a node reports for these pairs of mount point and type. */
const table = (...mounts: string[][]) =>
  sharedMountPointsOf(
    mounts.map(([point, type]) => `1 1 0:1 / ${point} rw - ${type} a rw`).join('\n'),
  )

test('a folder on a network file system of every node needs no constraint, in either direction', async (t) => {
  const ceph = table(['/', 'ext4'], ['/mnt', 'ceph'])
  const pinned = ['node.hostname==n2']
  const Mounts = [{ Type: 'bind', Source: '/mnt/wiki', Target: '/d' }]

  for (const [n1, n2, expected] of [
    [ceph, ceph, undefined],
    [[], ceph, pinned],
    [ceph, table(['/mnt', 'ceph'], ['/mnt/wiki', 'ext4']), pinned],
    [ceph, table(['/mnt/wi', 'nfs']), pinned],
  ] as const) {
    const sides = new TwoSides(t, specOf('wiki_web', { Mounts }))
    sides.mountPoints = { n1, n2 }
    for (const [line, side] of [
      ['wiki', sides.meshd],
      ['wiki --back', sides.swarm],
    ] as const) {
      await assertPasses(sides, line)
      assert.deepEqual(specIn(side, 'wiki_web').TaskTemplate.Placement?.Constraints, expected)
    }
  }
})

test('a service on a bridge network of the Swarm is refused before it stops', async (t) => {
  const sides = new TwoSides(t, specOf('shop_web', {}, attached))
  sides.networkDriver = 'bridge'
  assert.match(await refusalOf(sides, 'shop'), /shop_web cannot start .* bridge network back/)
})

test('a scheduled service moves with swarm-cronjob, which can then start it', async (t) => {
  const sides = new TwoSides(t, specOf('cron_main', { Image: 'crazymax/swarm-cronjob:1' }))
  addEnded(sides, 'dump_run', { 'swarm.cronjob.enable': 'true' })
  assert.match(await refusalOf(sides, 'dump'), /cron must move too.*no longer start dump_run/)
  assert.match(await refusalOf(sides, 'cron'), /dump must move too/)

  await assertPasses(sides, 'cron dump')
  const { Mode, Labels } = specIn(sides.meshd, 'dump_run')
  assert.deepEqual([Mode?.Replicated?.Replicas, Labels?.['mesh.stopped']], [0, undefined])
  await assertPasses(sides, 'cron dump --back')
  assert.equal(specIn(sides.swarm, 'dump_run').Mode?.Replicated?.Replicas, 0)
})

test('a deploy to the Swarm does not find an ended service, whose task stays the same', async (t) => {
  const sides = new TwoSides(t)
  addEnded(sides, 'shop_setup')
  const before = specIn(sides.swarm, 'shop_setup')
  await assertPasses(sides, 'shop')
  const Labels = { 'com.docker.stack.namespace': 'shop.moved-to-meshd' }
  assert.deepEqual(specIn(sides.swarm, 'shop_setup'), { ...before, Labels })
  await assertPasses(sides, 'shop --back')
  assert.deepEqual(specIn(sides.swarm, 'shop_setup'), before)
})

test('a service with 0 replicas is not started on both sides', async (t) => {
  const spec = { ...specOf('dump_run'), Mode: { Replicated: { Replicas: 0 } } }
  const sides = new TwoSides(t, spec)
  sides.meshd.put(spec)
  for (const line of ['dump --dry-run', 'dump --back']) await assertPasses(sides, line)
})

test('an imported service names the machines that have its image', async (t) => {
  const sides = new TwoSides(t, specOf('blog_web'))
  await assertPasses(sides, 'blog')
  assert.equal(specIn(sides.meshd, 'blog_web').Labels?.['meshd.import.hosts'], 'n2')
})

test("the cluster takes the Swarm's id, unless it has a Portainer of its own", async (t) => {
  const portainer = { Image: 'portainer/portainer-ce:2' }
  const sides = new TwoSides(t, specOf('ui_portainer', portainer))
  sides.swarmId = 'former'
  sides.clusterLabels = { kept: '1' }
  sides.meshd.put(specOf('own_portainer', portainer))
  assert.match((await sides.run('ui')).out, /Portainer loses control of its stacks/)
  assert.deepEqual(sides.clusterLabels, { kept: '1' })

  sides.meshd.services.delete('own_portainer')
  await assertPasses(sides, 'shop')
  assert.deepEqual(sides.clusterLabels, { kept: '1', 'mesh.swarm-id': 'former' })
})
