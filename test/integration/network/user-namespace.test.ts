import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { test } from 'node:test'
import { Firewall } from '#node/network/firewall.ts'
import { overlayRules } from '#node/network/overlay-rules.ts'
import { endpoint, network, self } from '#test/src/node/network/test-network.ts'
import { namespacesUnavailable } from '#test/support/namespaces.ts'

const skip = namespacesUnavailable('nft') ?? false

test(
  '1,000 virtual IPs load in a user namespace, and networks stay isolated',
  { skip },
  async () => {
    using holder = spawn('unshare', ['-Urn', 'sh', '-c', 'echo && exec cat'])
    await once(holder.stdout, 'data')
    const nft = (input: string) =>
      spawnSync(
        'nsenter',
        [`-t${holder.pid}`, '-U', '-n', '--preserve-credentials', 'sh', '-c', 'cat | nft -f -'],
        { input, encoding: 'utf8' },
      )
    const firewall = new Firewall((_program, _args, script = '') => {
      const { status, stderr } = nft(script)
      if (status === 0) assert.match(nft('list chain ip mesh forward').stdout, /"mb-\*" drop/)
      return Promise.resolve({ output: '', error: status === 0 ? null : stderr.slice(0, 300) })
    })
    const services = Array.from({ length: 1000 }, (_, at) => {
      return { id: `s${at}`, name: `s${at}`, aliases: [], vip: `10.0.${4 + (at >> 8)}.${at % 256}` }
    })
    const endpoints = services.map(({ id }) => ({ ...endpoint(3, 'ready'), id, serviceId: id }))
    const networks = [network({ subnet: '10.0.0.0/20', services, endpoints })]
    await firewall.apply(
      overlayRules({ self, networks, members: [], nameServers: [], canRewrite: false }),
    )
    const { stdout } = nft('list table ip mesh')
    assert.equal(stdout.match(/dnat to numgen/g)?.length, 1000)
    assert.equal(stdout.match(/goto vip_/g)?.length, 1000)
  },
)
