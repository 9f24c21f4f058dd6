import assert from 'node:assert/strict'
import { mkdtemp, readFile, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import {
  ResolverFile,
  withGateway,
  withHostServers,
} from '#node/containers/standalone/resolver-files.ts'
import { eventually } from '#test/support/eventually.ts'

const gateway = '10.0.16.1'
const settings = {
  gateways: [gateway],
  dns: [],
  hostServers: ['192.0.2.1'],
  hasOtherNetworks: true,
}
const plain = 'search example\nnameserver 127.0.0.11\noptions ndots:0\n'
const listing = (servers: string): string => `${plain}\n# ExtServers: [${servers}]\n`
const serversOf = (text: string): string[] => text.match(/(?<=^nameserver ).*/gm) ?? []

test("the host's new servers come before the engine's resolver, and replace those of an earlier change", () => {
  const changed = withHostServers(plain, ['2001:db8::1', '192.0.2.2', '192.0.2.3', '192.0.2.4'])
  assert.deepEqual(serversOf(changed), ['192.0.2.2', '192.0.2.3', '127.0.0.11'])
  assert.deepEqual(serversOf(withHostServers(changed, ['192.0.2.5'])), ['192.0.2.5', '127.0.0.11'])
  assert.equal(withHostServers(changed, ['127.0.0.53', '192.0.2.5']), plain)
})

for (const [name, text, changes, needsGateway] of [
  ['a server that the engine queries from the host', listing('host(192.0.2.1)'), {}, true],
  ['a loopback server of the host', plain, { hostServers: ['127.0.0.53'] }, true],
  ['a server that is not redirected', plain, { dns: ['192.0.2.9'] }, true],
  ['a redirected server', plain, {}, false],
  ['a redirected server in the comment', listing('192.0.2.1 192.0.2.2'), {}, false],
  ['the gateway as its server', listing(`${gateway} 192.0.2.9`), {}, false],
  ['a container with only overlay networks', plain, { hasOtherNetworks: false }, true],
  [
    'its own server after the gateway',
    plain,
    { hasOtherNetworks: false, dns: [gateway, '127.0.0.1'] },
    false,
  ],
] as const) {
  test(`${needsGateway ? 'adds' : 'does not add'} the gateway for ${name}`, () => {
    const changed = withGateway(text, { ...settings, ...changes })
    assert.deepEqual(serversOf(changed), [...(needsGateway ? [gateway] : []), '127.0.0.11'])
    assert.equal(withGateway(changed, { ...settings, ...changes }), changed)
    assert.equal(withGateway(changed, { ...settings, gateways: [] }), text)
  })
}

test('changes the file in place each time that the engine writes it', async (context) => {
  const directory = await mkdtemp(join(tmpdir(), 'resolver-'))
  const path = join(directory, 'resolv.conf')
  const file = new ResolverFile(directory, silentLog)
  context.after(() => rm(directory, { recursive: true }))
  context.after(() => file.unfollow())
  file.follow(settings)
  const generated = listing('host(192.0.2.1)')
  for (let start = 0; start < 2; start++) {
    await writeFile(path, generated)
    const { ino } = await stat(path)
    await eventually(async () => assert.equal(serversOf(await readFile(path, 'utf8'))[0], gateway))
    assert.equal((await stat(path)).ino, ino)
  }
  file.unfollow()
  await file.apply({ ...settings, gateways: [] })
  assert.equal(await readFile(path, 'utf8'), generated)
})
