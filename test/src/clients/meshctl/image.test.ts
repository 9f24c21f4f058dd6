// `image push` and `stack deploy --build`, with a script in place of `docker`.
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { holdImage } from '#test/support/images/docker-script.ts'
import { startImageCluster, type ImageCluster } from '#test/support/images/image-cluster.ts'
import { testImage } from '#test/support/images/test-image.ts'
import { succeeded } from '#test/support/meshctl.ts'

const run = (cluster: ImageCluster, ...args: string[]) =>
  cluster.meshctl(args, {
    env: { PATH: `${cluster.root}/bin:${process.env['PATH']}`, DOCKER_CONTEXT: 'cluster' },
  })

const callsOf = ({ root }: ImageCluster): string[] =>
  readFileSync(join(root, 'bin/calls'), 'utf8').trim().split('\n')

const outcomesOf = (out: string): string[] =>
  Array.from(out.matchAll(/^layer \w{12}: (\w+)/gm), ([, outcome = '']) => outcome)

test('every layout of an archive gives the same digest', async () => {
  const digests = new Set<string>()
  for (const layout of ['legacy', 'classic', 'containerd'] as const) {
    await using cluster = await startImageCluster()
    await holdImage(cluster, testImage(['base', 'top']), layout)
    digests.add((await succeeded(run(cluster, 'image', 'push', '-q', 'app'))).out)
  }
  assert.match([...digests].join(''), /^app:latest@sha256:\w{64}\n$/)
})

test('a push sends only new layers, and does not export an image that the cluster has', async () => {
  await using cluster = await startImageCluster()
  const push = async () => (await succeeded(run(cluster, 'image', 'push', 'app'))).out
  await holdImage(cluster, testImage(['base', 'top', 'base']), 'legacy')
  assert.deepEqual(outcomesOf(await push()), ['sent', 'sent'])
  await holdImage(cluster, testImage(['base', 'new']), 'classic')
  assert.deepEqual(outcomesOf(await push()), ['already', 'sent'])
  assert.match(await push(), /app:latest: unchanged/)
  assert.deepEqual(callsOf(cluster), [
    'default image inspect',
    'default image save',
    'default image inspect',
  ])
})

test("a push uses Docker's current context if that is not a cluster, also one that does not respond", async () => {
  await using cluster = await startImageCluster()
  for (const DOCKER_CONTEXT of ['colima', 'stopped']) {
    await holdImage(cluster, testImage([DOCKER_CONTEXT]), 'classic')
    const env = { PATH: `${cluster.root}/bin:${process.env['PATH']}`, DOCKER_CONTEXT }
    await succeeded(cluster.meshctl(['image', 'push', 'app'], { env }))
    assert.deepEqual(callsOf(cluster), [
      `${DOCKER_CONTEXT} image inspect`,
      `${DOCKER_CONTEXT} image save`,
    ])
  }
})

test('a layer that the archive lacks is an error, unless the cluster has it', async () => {
  await using cluster = await startImageCluster()
  await holdImage(cluster, testImage(['base', 'top']), 'containerd', 0)
  const { code, err } = await run(cluster, 'image', 'push', 'app', 'absent')
  assert.equal(code, 1)
  assert.match(err, /layer \w{12} of app:latest is missing\nwhy: .*`docker save` has left it out/)
  assert.match(err, /cannot read the image absent\nwhy: No such image\ntry: .* context default;/)
  assert.deepEqual(cluster.nodes[0].files(), [])
  await holdImage(cluster, testImage(['base']), 'classic')
  await succeeded(run(cluster, 'image', 'push', 'base'))
  await holdImage(cluster, testImage(['base', 'top']), 'containerd', 0)
  await succeeded(run(cluster, 'image', 'push', 'app'))
})

test('--build pins what it has built, and an unchanged or failed build updates nothing', async () => {
  await using cluster = await startImageCluster()
  const file = join(cluster.root, 'compose.yaml')
  const deploy = (...flags: string[]) => run(cluster, 'stack', 'deploy', '-dc', file, ...flags, 's')
  const versionOf = async () =>
    (await cluster.client.call('GET /services/{}', 's_web')).Version.Index
  writeFileSync(file, 'services: {web: {image: shop/web, build: .}}')
  await holdImage(cluster, testImage(['base']), 'classic')
  await succeeded(deploy('--build', '--dry-run'))
  assert.deepEqual(callsOf(cluster), [''])
  const notice = /^warning: s_web: image shop\/web:latest was pushed to the cluster .* ago/gm
  const created = await succeeded(deploy('--build', '--resolve-image', 'never'))
  assert.doesNotMatch(created.err, notice)
  assert.equal(callsOf(cluster)[0], 'default build --platform=linux/amd64')
  const { TaskTemplate } = (await cluster.client.call('GET /services/{}', 's_web')).Spec
  assert.match(TaskTemplate.ContainerSpec.Image, /^shop\/web:latest@sha256:/)
  const version = await versionOf()
  assert.doesNotMatch((await succeeded(deploy('--build'))).err, notice)
  assert.equal((await succeeded(deploy())).err.match(notice)?.length, 1)
  await holdImage(cluster, testImage(['other']), 'classic')
  writeFileSync(file, 'services: {web: {image: shop/web, build: .}, x: {build: {target: broken}}}')
  assert.match((await deploy('--build')).err, /the build of s-x has failed/)
  assert.deepEqual(
    [await versionOf(), (await cluster.client.call('GET /mesh/images')).length],
    [version, 1],
  )
})
