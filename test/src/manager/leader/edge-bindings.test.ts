import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep } from '#mesh/base/clock.ts'
import { silentLog } from '#mesh/base/log.ts'
import type { ApplyResult } from '#mesh/catalog/types.ts'
import { checkVacantNames } from '#manager/leader/edge-bindings.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { OwnedEdge } from '#test/support/owned-edge.ts'

const http = {
  routers: { a: { rule: 'Host(`a.test`)', service: 'a' } },
  services: { a: { loadBalancer: { servers: [{ url: 'http://app' }] } } },
}

/** Returns where the file's server `app` leads after its lookup has failed with `code`. */
async function targetAfter(
  code: string,
  durationMs: number,
  { isSystemdStub = false, searchCode = code } = {},
): Promise<string> {
  const site = new OwnedEdge().configure({ Dynamic: { http } }).run('p', 'app')
  const clock = new FakeClock()
  const self = idOf('n1')
  const lookUp = async (host: string): Promise<never> => {
    await sleep(clock, durationMs)
    throw Object.assign(new Error('the lookup failed'), {
      code: host === 'app.lan.' ? searchCode : code,
    })
  }
  const readConfig = () => ({ searchDomains: ['lan'], isSystemdStub })
  const node: Parameters<typeof checkVacantNames>[0]['node'] = {
    self,
    barrier: async () => {},
    watchCatalog: () => () => {},
    watchLeader: (listener) => {
      listener({ leader: self, isSelf: true, term: 1 })
      return () => {}
    },
    propose: async (changes) => {
      site.apply(changes)
      return { kind: 'applied' } as ApplyResult
    },
  }

  const deps = { node, view: () => site.view, watchView: () => () => {}, clock, log: silentLog }
  using scope = new DisposableStack()
  scope.use(checkVacantNames(deps, { lookUp, readConfig }))
  await clock.run(60_000)
  return site.configure({}).get('a.test')
}

test('a lookup that times out gives no name to a container', async () => {
  assert.equal(await targetAfter('EAI_AGAIN', 10_000), 'dns')
})

test('a container gets a name that the name server does not know, or systemd-resolved refuses', async () => {
  assert.equal(await targetAfter('ENOTFOUND', 10_000), 'p-app')
  assert.equal(
    await targetAfter('EAI_AGAIN', 5, { isSystemdStub: true, searchCode: 'ENOTFOUND' }),
    'p-app',
  )
})

test('a name server that fails at once gives no name to a container', async () => {
  assert.equal(await targetAfter('EAI_AGAIN', 5), 'dns')
  assert.equal(await targetAfter('EAI_AGAIN', 5, { searchCode: 'ENOTFOUND' }), 'dns')
  assert.equal(await targetAfter('EAI_AGAIN', 5, { isSystemdStub: true }), 'dns')
  assert.equal(await targetAfter('ENOTFOUND', 5, { searchCode: 'EAI_AGAIN' }), 'dns')
})
