// What a client gets from the options of `mesh.route`.
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { test } from 'node:test'
import { compileLabels } from '../../model/edge/compile-labels.ts'
import { readAll } from '../test-tasks.ts'
import { EntryFixture } from './entry-fixture.ts'
import { testCertificate, testCredentials } from './test-certificate.ts'

const guarded = (host: string, allowed: string) => ({
  'mesh.route': `${host}:80`,
  'mesh.route.allow': allowed,
  'mesh.route.password': `ann:{SHA}${hash('sha1', 'right', 'base64')}`,
})

test('a site admits only the allowed address with the password, and its other name redirects', async (t) => {
  const { routes, upstreams } = compileLabels({
    a: { ...guarded('a.test', '127.0.0.0/8'), 'mesh.route.redirect-from': 'www.test' },
    b: guarded('b.test', '192.0.2.1'),
  })
  const edge = await EntryFixture.open(t)
  edge.setCredentials(testCredentials(testCertificate('all', '*.test')))
  const task = await edge.tasks.serve((socket) => {
    socket.once('data', () => socket.end('HTTP/1.1 204 No Content\r\n\r\n'))
  })
  await edge.route({
    http: routes.http.map((route) => ({ ...route, entryPoints: ['main'] })),
    tasks: Object.fromEntries(upstreams.map(({ key }) => [key, task])),
  })

  const get = async (url: string, user?: string): Promise<string> => {
    const { protocol, host } = new URL(url)
    const socket = protocol === 'https:' ? await edge.tls(host) : edge.plain()
    const login = user === undefined ? '' : `Authorization: Basic ${btoa(user)}\r\n`
    socket.write(`GET /x?y HTTP/1.1\r\nHost: ${host}\r\n${login}Connection: close\r\n\r\n`)
    const response = String(await readAll(socket))
    return [response.split(' ')[1], /^location: (\S+)/im.exec(response)?.[1]].join(' ').trim()
  }
  assert.equal(await get('https://a.test'), '401')
  assert.equal(await get('https://a.test', 'ann:wrong'), '401')
  assert.equal(await get('https://a.test', 'ann:right'), '204')
  assert.equal(await get('https://b.test', 'ann:right'), '403')
  assert.equal(await get('http://a.test'), '301 https://a.test/x?y')
  assert.equal(await get('http://www.test'), '301 https://www.test/x?y')
  assert.equal(await get('https://www.test'), '301 https://a.test/x?y')
})
