import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { DockerCalls } from '#node/containers/docker/calls.ts'
import { AddressHolders } from '#node/containers/standalone/address-holders.ts'
import { currentBootId } from '#platform/kernel/address-holder.ts'

const address = '172.20.0.2'
const options = { skip: currentBootId === null && 'needs Linux' }
const defaults = {
  pid: process.pid,
  mode: 'proxy',
  inspectedAddress: address,
  veths: [
    { hostName: 'veth-back', addresses: ['172.21.0.2'] },
    { hostName: 'lo', addresses: [address] },
  ],
  isOwnPid: true,
  failing: [] as ('inspect' | 'list')[],
}

/** An engine with one container. `lookUp` returns the links of its holder, or what became of its address. */
function engineWith(changes: Partial<typeof defaults>) {
  const state = { ...defaults, ...changes }
  const calls = {
    listNetworks: async () => assert.ok(!state.failing.includes('list')),
    async inspectContainer() {
      assert.ok(!state.failing.includes('inspect'))
      return {
        State: { Pid: state.pid },
        HostConfig: { NetworkMode: state.mode },
        NetworkSettings: { Networks: { proxy: { IPAddress: state.inspectedAddress } } },
      }
    },
  }
  const holders = new AddressHolders(calls as unknown as DockerCalls, {
    isOwnPid: async () => state.isOwnPid,
    listVeths: () => state.veths,
  })

  const lookUp = async (): Promise<string> => {
    const listed = {
      name: 'web',
      createdAt: 1,
      access: { published: [], networks: [], openWays: [] },
      isReady: true,
      ports: [],
      address,
    }
    const { records, isComplete } = await holders.addTo(new Map([['a', listed]]))
    const record = records.get('a') ?? assert.fail()
    if (record.address === undefined) return isComplete ? 'removed' : 'removed until a retry'
    return record.holder?.links.join() ?? 'unchecked'
  }
  return { state, lookUp }
}

test('a listed address gets the link that leads to it, or is removed', options, async () => {
  const veths = [{ hostName: 'veth-bare', addresses: [] }]
  const cases: [Partial<typeof defaults>, string][] = [
    [{}, 'lo'],
    [{ pid: 0 }, 'removed'],
    [{ veths }, 'veth-bare'],
    [{ veths, inspectedAddress: '172.20.0.3' }, 'removed'],
    [{ veths: [], mode: 'container:vpn' }, 'removed'],
    [{ failing: ['inspect'] }, 'removed until a retry'],
    [{ isOwnPid: false }, 'unchecked'],
  ]
  for (const [changes, expected] of cases) {
    assert.equal(await engineWith(changes).lookUp(), expected, JSON.stringify(changes))
  }
  await assert.rejects(engineWith({ failing: ['inspect', 'list'] }).lookUp())
})

test('a container is inspected again only when its holder has ended', options, async () => {
  const { state, lookUp } = engineWith({ veths: [{ hostName: 'veth-gone', addresses: [address] }] })
  assert.equal(await lookUp(), 'veth-gone')
  state.veths = defaults.veths
  assert.equal(await lookUp(), 'lo')
  state.failing = ['inspect']
  assert.equal(await lookUp(), 'lo')
})
