import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ip } from '#test/support/addresses/address-lan.ts'
import { runProgram } from '#test/support/daemon.ts'
import { Lan, namespacesUnavailable } from '#test/support/namespaces.ts'

const moduleUrl = (path: string): string => new URL(`../../../src/${path}`, import.meta.url).href

const program = `
import { networkInterfaces } from 'node:os'
import { hostAddressesOf, lastingSourceFor } from '${moduleUrl('meshd/config/host-addresses.ts')}'
import { leaseAddress, listLinks } from '${moduleUrl('platform/kernel/interfaces.ts')}'
for (const address of ['198.18.54.50', 'fd00:54::50']) leaseAddress(listLinks()[0].index, address)
const listed = hostAddressesOf(networkInterfaces()).map(({ address }) => address)
console.log(...listed, await lastingSourceFor('198.18.54.51'), await lastingSourceFor('fd00:54::51'))`

const skip = namespacesUnavailable() ?? false

test('a node neither advertises a floating address nor dials from it', { skip }, async () => {
  using lan = new Lan('lease', [['198.18.54.1']])
  const { name, prefix } = lan.hosts[0] ?? assert.fail()
  ip(name, 'addr', 'add', 'fd00:54::1/64', 'dev', 'eth0', 'nodad')
  const [file, ...args] = [...prefix, process.execPath, '--input-type=module', '-e', program]
  const { stdout, stderr } = await runProgram(file, args)
  assert.equal(stdout, '198.18.54.1 198.18.54.1 fd00:54::1\n', stderr)
  assert.match(
    ip(name, 'addr'),
    /198\.18\.54\.50\/32 .*deprecated[^]*fd00:54::50\/128 .*deprecated/,
  )
})
