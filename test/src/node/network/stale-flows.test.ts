import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { silentLog } from '#mesh/base/log.ts'
import { virtualIpsOf } from '#node/network/overlay-rules.ts'
import { StaleFlows } from '#node/network/stale-flows.ts'
import type { EndpointState } from '#wire/tables/network-table.ts'
import { endpoint, network, peer } from './test-network.ts'

test('a silent backend keeps its established TCP flows until it is down', async () => {
  const commands: string[] = []
  const flows = new StaleFlows((_program, args) => {
    commands.push(args.join(' '))
    return Promise.resolve({ output: '', error: null })
  }, silentLog)
  const deletedAt = async (state: EndpointState): Promise<string[]> => {
    flows.update(virtualIpsOf([network({ endpoints: [endpoint(3, state, peer)] })]))
    await setImmediate()
    return commands.splice(0)
  }
  const all = '-D --orig-dst 10.0.1.2 --reply-src 10.0.1.3'
  assert.deepEqual(await deletedAt('ready'), [])
  assert.deepEqual(await deletedAt('silent'), [`${all} -p udp`, `${all} -p tcp --state SYN_SENT`])
  assert.deepEqual(await deletedAt('silent'), [])
  assert.deepEqual(await deletedAt('down'), [all])
})

test('the flows to an unreachable backend move only if another can take them', async () => {
  const commands: string[] = []
  const flows = new StaleFlows((_program, args) => {
    commands.push(args.slice(4).join(' '))
    return Promise.resolve({ output: '', error: null })
  }, silentLog)
  const cutOff = { ...endpoint(3, 'ready', peer), isUnreachable: true }
  flows.update(virtualIpsOf([network({ endpoints: [cutOff] })]))
  await setImmediate()
  assert.equal(commands.length, 0)
  flows.update(virtualIpsOf([network({ endpoints: [cutOff, endpoint(4, 'ready')] })]))
  await setImmediate()
  assert.deepEqual(commands, ['10.0.1.3 -p udp', '10.0.1.3 -p tcp --state SYN_SENT'])
})

const lastWordsWith = async (output: string, error: string | null): Promise<unknown[]> => {
  const words: unknown[] = []
  const flows = new StaleFlows((_program, args) => {
    words.push(args.at(-1))
    return Promise.resolve(args[0] === '-L' ? { output, error } : { output: '', error: null })
  }, silentLog)
  const endpoints = [3, 4, 5, 6].map((host) => endpoint(host, 'ready'))
  flows.update(virtualIpsOf([network({ endpoints })]))
  flows.update([])
  await setImmediate()
  return words
}

test('many backends that go at once cost one listing, and a deletion for each that has flows', async () => {
  const listing = [
    'tcp 6 9 ESTABLISHED src=10.0.1.9 dst=10.0.1.2 sport=1 dport=80 src=10.0.1.4 dst=10.0.1.9 sport=80 dport=1',
    'icmp 1 9 src=10.0.1.9 dst=10.0.1.2 type=8 code=0 id=1 src=10.0.1.6 dst=10.0.1.9 type=0 code=0 id=1',
    'udp 17 9 src=10.0.1.9 dst=10.0.1.3 sport=1 dport=53 src=10.0.1.3 dst=10.0.1.9 sport=53 dport=1',
  ].join('\n')

  assert.deepEqual(await lastWordsWith(listing, null), ['-L', '10.0.1.4', '10.0.1.6'])
  const all = ['-L', '10.0.1.3', '10.0.1.4', '10.0.1.5', '10.0.1.6']
  assert.deepEqual(await lastWordsWith('', 'conntrack: it has failed'), all)
  assert.deepEqual(await lastWordsWith(listing.repeat(10_000), null), all)
})
