// The time without service at a floating address, against keepalived on the same nodes.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { AddressLan, addressesAt, floatingAddresses } from '#test/support/addresses/address-lan.ts'
import { sleep, waitUntilUp } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { pathOf } from './ingress/programs.ts'
import { formatSpread, quantile, type Result } from './result.ts'
import { printProgress, printRound } from './run-benchmarks.ts'

const [vrrpAddress] = addressesAt(60)
/** Only what keepalived requires. Its defaults are an advertisement each second, and the priority 100. */
const keepalivedConfig = `vrrp_instance bench {
  interface eth0
  virtual_router_id 53
  virtual_ipaddress {
    ${vrrpAddress}
  }
}
`

/**
 * n1 is the manager and runs the task; n2 and n3 are the candidates of meshd and of keepalived. Both addresses
 * lead to the same ingress, and lose the same node at the same moment.
 */
export async function* measureAddress({
  rounds,
}: {
  readonly rounds: number
}): AsyncIterable<Result> {
  await using world = await AddressLan.start(3, ['--constraint', 'node.hostname==n1'])
  for (const address of floatingAddresses) {
    await ok(world.node(1), 'address', 'add', address, '--constraint', 'node.role==worker')
  }
  yield* await measurePowerCuts(world, rounds)
  printProgress('handovers')
  yield* await measureHandovers(world)
}

function startKeepalived(world: AddressLan, number: number): AsyncDisposable {
  const pathTo = (name: string): string => join(world.node(number).options.dir, name)
  writeFileSync(pathTo('keepalived.conf'), keepalivedConfig)
  const files = [
    '-f',
    pathTo('keepalived.conf'),
    '-p',
    pathTo('main.pid'),
    '-r',
    pathTo('vrrp.pid'),
  ]
  const [file, ...args] = [...world.host(number).prefix, pathOf('keepalived') ?? 'keepalived']
  const child = spawn(file, [...args, '--dont-fork', '--vrrp', ...files], { stdio: 'ignore' })
  const exited = once(child, 'exit')
  return {
    [Symbol.asyncDispose]: async () => {
      if (child.kill()) await exited
    },
  }
}

/** To all other machines, a node without its cable looks the same as one without power. */
async function measurePowerCuts(world: AddressLan, rounds: number): Promise<Result[]> {
  await using scope = new AsyncDisposableStack()
  for (const number of [2, 3]) scope.use(startKeepalived(world, number))
  const addresses = [...floatingAddresses, vrrpAddress]
  const samples = addresses.map((): number[] => [])
  for (let round = 0; round < rounds; round++) {
    printRound(round + 1, rounds)
    await waitFor('keepalived has one master', () => world.ownersOf(vrrpAddress).length === 1)
    const [holder = 2] = world.ownersOf(vrrpAddress)
    await world.moveTo(holder)
    // The cut falls at any point between two probes or advertisements.
    await sleep(1000 + Math.random() * 1000)
    const cut = async (): Promise<void> => {
      world.lan.setPlugged(holder, false)
      await sleep(5000)
    }
    const { gapsMs } = await world.underLoad(cut, { addresses, periodMs: 50 })
    for (const [at, gapMs] of gapsMs.entries()) samples[at]?.push(gapMs)
    world.lan.setPlugged(holder, true)
    await world.waitForCandidates(2)
    await sleep(2000)
  }
  const [ipv4 = [], ipv6 = [], theirs = []] = samples
  const ratioOf = (family: string, ours: readonly number[]): Result => ({
    name: `time without service after a power cut, ${family}`,
    value: quantile(ours, 0.5) / quantile(theirs, 0.5),
    unit: "× keepalived's",
    target: { atMost: 1 },
    spread: `meshd ${formatSpread(ours)} ms; keepalived ${formatSpread(theirs)} ms`,
  })
  return [ratioOf('IPv4', ipv4), ratioOf('IPv6', ipv6)]
}

/** Each connection waits 300 ms before its request, so several are open at the moment of a move. */
async function measureHandovers(world: AddressLan): Promise<Result[]> {
  const manager = world.node(1)
  const holder = world.node(2)
  const setAvailability = (to: string) => ok(manager, 'node', 'update', '--availability', to, 'n2')
  const restart = async (...flags: string[]): Promise<void> => {
    await holder.exited()
    holder.start(undefined, flags)
    await waitUntilUp(holder)
  }
  const actions = {
    async 'a drain'() {
      await setAvailability('drain')
      await world.waitForOwner(3)
      await setAvailability('active')
    },
    'a stop': () => holder.stop().then(() => restart()),
    // Other settings replace the ingress, as another version does.
    async 'an upgrade'() {
      process.kill(holder.pid, 'SIGUSR2')
      await restart('--ingress-engine', 'epoll')
      await sleep(5000)
    },
  }
  const results: Result[] = []
  for (const [event, action] of Object.entries(actions)) {
    await world.moveTo(2)
    const { sent, errors } = await world.underLoad(action, { periodMs: 50, holdMs: 300 })
    const name = `connections that failed in ${event}`
    results.push({ name, value: errors.length, unit: `of ${sent}`, target: { atMost: 0 } })
  }
  return results
}
