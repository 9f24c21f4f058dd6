import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { afterEach, beforeEach, test } from 'node:test'
import { get, sendRaw, statusOf } from './raw-task.ts'
import { TestHttpListener } from './test-listener.ts'

let proxy: TestHttpListener

beforeEach(async () => {
  proxy = await TestHttpListener.open()
})

afterEach(() => proxy.close())

/** Responds with its name, as HTML for the path `/page`. */
const serve = (name: string, status = 200): Promise<string> =>
  proxy.tasks.serve((socket) =>
    socket.on('data', (request) => {
      const type = String(request).startsWith('GET /page') ? 'text/html' : 'text/plain'
      socket.write(
        `HTTP/1.1 ${status} X\r\nContent-Type: ${type}\r\nContent-Length: 3\r\n\r\n${name}`,
      )
    }),
  )

/** The task `new` is the canary, and the token `secret` previews it. */
function split(tasks: Readonly<Record<'old' | 'new', string>>, percent: number): void {
  const previews = [hash('sha256', 'secret')]
  proxy.control({ serviceId: 'svc1', split: { id: 'svc1/7', percent, previews } }, ['new'])
  proxy.route(tasks)
}

const versionFor = async (...fields: string[]): Promise<string> =>
  (await sendRaw(proxy, get('GET / HTTP/1.1', ...fields))).slice(-3)

const countsOf = (): string[] =>
  (proxy.routes.controlStats.counts().versions ?? []).map(
    ({ id, requests, errors }) => `${id} ${errors}/${requests}`,
  )

test('a browser stays on the version of its page, and moves only when the share passes it', async () => {
  const tasks = { old: await serve('old'), new: await serve('new') }
  split(tasks, 50)
  for (let browser = 0; browser < 10; browser++) {
    const page = await sendRaw(proxy, get('GET /page HTTP/1.1'))
    const cookie = /^Set-Cookie: (mesh-canary=\d+); Path=\/;/m.exec(page)?.[1] ?? assert.fail(page)
    for (let at = 0; at < 3; at++) {
      assert.equal(await versionFor(`Cookie: a=b; ${cookie}`), page.slice(-3))
    }
  }
  assert.doesNotMatch(await sendRaw(proxy, get()), /Set-Cookie/)
  assert.equal(await versionFor('Cookie: mesh-canary=50'), 'old')
  split(tasks, 51)
  assert.equal(await versionFor('Cookie: mesh-canary=50'), 'new')
})

for (const head of ['304 X', '304 X\r\nContent-Type: text/plain', '200 X\r\nContent-Length: 0']) {
  test(`a page that is not declared as HTML sets the cookie: ${JSON.stringify(head)}`, async () => {
    const task = await proxy.tasks.serve((socket) =>
      socket.on('data', () => socket.write(`HTTP/1.1 ${head}\r\n\r\n`)),
    )
    split({ old: task, new: task }, 50)
    const accepting = (types: string) => sendRaw(proxy, get('GET / HTTP/1.1', `Accept: ${types}`))
    assert.match(await accepting('text/html,*/*;q=0.8'), /^Set-Cookie: mesh-canary=/m)
    assert.doesNotMatch(await accepting('*/*'), /Set-Cookie/)
  })
}

test('at 0 % only a preview reaches the canary, and is not judged', async () => {
  split({ old: await serve('old'), new: await serve('new') }, 0)
  assert.equal(await versionFor('Cookie: mesh-canary=0'), 'old')
  assert.equal(await versionFor('Mesh-Preview: wrong'), 'old')
  assert.equal(await versionFor('Mesh-Preview: secret'), 'new')
  assert.equal(await versionFor('Cookie: a=b', 'Cookie: mesh-preview=secret'), 'new')
  assert.deepEqual(countsOf(), ['svc1/7/stable 0/2', 'svc1/7/canary 0/0'])
})

test('a canary that fails keeps its share, although its task is ejected', async () => {
  split({ old: await serve('old'), new: await serve('new', 500) }, 10)
  for (let at = 0; at < 20; at++) assert.equal(await versionFor('Cookie: mesh-canary=3'), 'new')
  assert.deepEqual(countsOf(), ['svc1/7/stable 0/0', 'svc1/7/canary 20/20'])
})

test('a retry goes to the old version, and the failure counts against the new one', async () => {
  const closing = await proxy.tasks.serve((socket) => socket.on('data', () => socket.destroy()))
  split({ old: await serve('old'), new: closing }, 100)
  assert.equal(statusOf(await sendRaw(proxy, get())), 200)
  assert.deepEqual(countsOf(), ['svc1/7/stable 0/1', 'svc1/7/canary 1/1'])
})
