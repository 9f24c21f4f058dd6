// Two stacks with a `db` each on one network, while one of them is deployed and removed, on real engines.
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { ok } from '#test/support/meshctl.ts'
import { skip, soon, startCluster, taskOn } from './mixed-cluster.ts'

const shared = 'networks: {default: {name: proxy, external: true}}\n'
const db = "image: busybox, command: [sleep, '999'], stop_signal: SIGKILL, restart: always"

const files = {
  news: `${shared}services: {db: {${db}}}`,
  // The database is created only when the test lets the API become healthy. The API ignores its stop signal.
  blog: `${shared}services:
  db: {${db}, depends_on: {api: {condition: service_healthy}}}
  api:
    image: busybox
    command: [sleep, '999']
    stop_grace_period: 2m
    healthcheck: {test: 'test -e /tmp/go', interval: 1s, retries: 300}
    deploy: {placement: {constraints: [node.hostname == n2]}}`,
}

test('a short name leads to no other stack in a deploy or a removal', { skip }, async () => {
  await using scope = new AsyncDisposableStack()
  const { manager, engines, dir } = await startCluster(scope, 'names')
  const [, worker] = engines
  const ctl = (line: string) => ok(manager, ...line.split(' '))
  const deploy = (stack: keyof typeof files) => {
    writeFileSync(join(dir, `${stack}.yaml`), files[stack])
    return ctl(`stack deploy --resolve-image never -c ${dir}/${stack}.yaml ${stack}`)
  }
  await ctl('network create --subnet 10.81.0.0/24 proxy')
  await deploy('news')

  const deployed = deploy('blog')
  const api = await soon(() => taskOn(worker, 'blog_api'))
  const lookUp = async (name: string): Promise<string | undefined> => {
    const script = `busybox nslookup -type=a ${name}. 2>&1; true`
    const output = await worker.docker('exec', api.id, 'sh', '-c', script)
    return /Name:.*\nAddress: (10\.81\.0\.\d+)/.exec(output)?.at(1)
  }
  const foreign = await soon(async () => (await lookUp('news_db')) ?? assert.fail())
  assert.doesNotMatch(await ctl('service ls'), /blog_db/)
  assert.equal(await lookUp('db'), undefined)

  await worker.docker('exec', api.id, 'sh', '-c', ': >/tmp/go')
  await deployed
  const own = await soon(async () => (await lookUp('blog_db')) ?? assert.fail())
  assert.equal(await lookUp('db'), own)

  await ctl('service rm blog_api')
  await ctl('service rm blog_db')
  await soon(async () => {
    const containers = await Promise.all(
      engines.map((it) => it.docker('ps', '-qf', 'name=blog_db')),
    )
    assert.equal(containers.join(''), '')
    assert.equal(await lookUp('blog_db'), undefined)
  })
  assert.deepEqual([await lookUp('db'), await lookUp('news_db')], [undefined, foreign])
})
