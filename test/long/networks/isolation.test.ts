// `network isolate` and `mesh.callers` on Engine 28, on Engine 20.10 behind ufw, and in a user namespace.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'
import { ok } from '#test/support/meshctl.ts'
import { sh } from '#test/support/user-namespace.ts'
import { net, setFiltering, skip, soon, startCluster, taskOn } from './mixed-cluster.ts'

const overlay = '10.81.0'

type FoundTask = Awaited<ReturnType<typeof taskOn>>

/** Calls each target, and returns `ok`, `refused` or `silent` for each. */
async function call(from: FoundTask, targets: readonly string[]): Promise<string> {
  const get = 'timeout 3 busybox wget -Y off -qO- $to 2>&1 | grep -Eo "^ok|refused" || echo silent'
  return (await sh(from, `echo $(for to in ${targets.join(' ')}; do ${get}; done)`)).trim()
}

/** Sends an echo request with any source address, and returns whether a task has received it. */
async function arrives(from: FoundTask, source: string, to: FoundTask, target = to.address) {
  const count = () => sh(to, `awk '/^Icmp: [0-9]/ { print $10 }' /proc/net/snmp`)
  const before = await count()
  await sh(
    from,
    `cd /proc/sys/net/ipv4/conf/all; echo 2 >arp_announce; echo 1 >arp_ignore
     ip address add ${source}/32 dev lo
     timeout 0.5 busybox ping -c 1 -I ${source} ${target} || true
     ip address del ${source}/32 dev lo`,
  )
  return (await count()) !== before
}

test('stacks on one network are kept apart', { skip }, async (t) => {
  await using scope = new AsyncDisposableStack()
  const { manager, engines } = await startCluster(scope, 'apart')
  const [n1, n2, n3] = engines
  const ctl = (line: string, ...rest: string[]) => ok(manager, ...line.split(' '), ...rest)
  const create = (name: string, flags: string, script: string) =>
    ctl(
      `service create -d --no-resolve-image --init --network proxy --name ${name} --label com.docker.stack.namespace=${name.split('_')[0]} --update-order start-first --update-parallelism 0 --update-monitor 1s ${flags} busybox sh -c`,
      script,
    )
  const tasksOf = (service: string) =>
    soon(() => Promise.all(engines.map((it) => taskOn(it, service))))
  const vipOf = async (service: string) =>
    /10\.81\.0\.\d+/.exec(await ctl(`service inspect ${service}`))?.[0] ?? assert.fail()

  const serve = 'echo ok >/tmp/index.html; httpd -p 9100 -h /tmp; exec httpd -f -p 80 -h /tmp'
  await ctl(`network create --subnet ${overlay}.0/24 proxy`)
  await create('blog_web', '--mode global --endpoint-mode dnsrr', 'exec sleep 999')
  await create('shop_web', '--mode global', 'exec sleep 999')
  const foes = await tasksOf('blog_web')
  const friends = await tasksOf('shop_web')
  await create('shop_api', '--replicas 3', serve)
  const apis = await tasksOf('shop_api')
  const vip = await vipOf('shop_api')
  const targets = [vip, ...apis.map(({ address }) => address)]

  const expectCalls = (callers: readonly FoundTask[], result: string, to = targets) =>
    soon(async () => {
      const results = await Promise.all(callers.map((from) => call(from, to)))
      assert.deepEqual(
        results,
        callers.map(() => to.map(() => result).join(' ')),
      )
    })
  const expectForgeries = async (expected: string) => {
    for (const [at, foe] of foes.entries()) {
      const friend = friends[at]
      const near = apis[at]
      const far = apis.at(at - 1)
      assert.ok(friend && near && far)
      const results = {
        near: await arrives(foe, friend.address, near),
        far: await arrives(foe, friend.address, far),
        outside: await arrives(foe, '192.0.2.7', near),
        gateway: await arrives(foe, `${overlay}.1`, near),
        broadcast: await arrives(foe, foe.address, near, `${overlay}.255`),
      }
      const arrived = Object.entries(results).flatMap(([kind, hasArrived]) =>
        hasArrived ? kind : [],
      )
      assert.equal(`n${at + 1}: ${arrived.join()}`, `n${at + 1}: ${expected}`)
    }
  }

  await t.test(
    'an open network records calls, and protects only the gateway and the nodes',
    async () => {
      for (const engine of [n1, n2]) await setFiltering(engine, 0)
      await expectCalls(foes, 'ok')
      for (const engine of engines) {
        const seen = await sh(engine, 'nft list set ip mesh seen')
        for (const { address } of foes) {
          assert.match(seen, new RegExp(`${address} . \\S+ . tcp . 80 `))
        }
      }
      await expectForgeries('near,far,outside,broadcast')
      const dial = `for port in 2377 7946 4789; do if timeout 1 bash -c "</dev/tcp/${net}.1/$port"; then echo $port; fi; done`
      assert.equal(await sh(await taskOn(n2, 'blog_web'), dial), '2377\n')
    },
  )

  for (const filtering of [0, 1]) {
    await t.test(`isolation, with bridge filtering at ${filtering}`, async () => {
      for (const engine of [n1, n2]) await setFiltering(engine, filtering)
      await ctl('network isolate --accept calls:proxy proxy')
      await expectCalls(foes, 'refused')
      await expectCalls([...friends, ...apis], 'ok')
      await expectForgeries('')
      assert.match(await sh(n1, 'nft list set ip mesh refused'), new RegExp(`${vip} . tcp . 80 `))
    })
  }

  await t.test(
    "a task's first packet passes on busy nodes, and no neighbour can forge it",
    async (step) => {
      const far = await taskOn(n1, 'shop_api')
      const near = await taskOn(n2, 'shop_api')
      const foe = await taskOn(n2, 'blog_web')
      const newAddress = async () =>
        /10\.81\.0\.\d+/.exec(await sh(n2, 'nft list set bridge mesh new_tasks'))?.[0]
      const release = 'ip link delete hold-nft || true; ip link delete slow-nft || true'
      step.after(() => Promise.all([sh(n1, release), sh(n2, release)]))
      await sh(n1, 'ip link add hold-nft type bridge; ip link add slow-nft type bridge')
      await sh(n2, 'ip link add slow-nft type bridge')

      // Unlike a SYN, an echo request is not repeated.
      const ping = `for to in ${far.address} ${near.address} ${vip}; do (ping -c 1 -W 10 $to >/dev/null && echo ok || echo lost $to) & done`
      await create('shop_first', '--constraint node.hostname==n2', `${ping}; exec sleep 999`)
      const address = await soon(async () => (await newAddress()) ?? assert.fail())
      await soon(async () => assert.notEqual(await n2.docker('ps', '-aqf', 'name=shop_first'), ''))
      assert.equal(await arrives(foe, address, near), false)
      assert.equal(
        await n2.docker('ps', '-qf', 'name=shop_first'),
        '',
        'it waits for the rules of n1',
      )

      await sh(n1, 'ip link delete hold-nft')
      await soon(async () =>
        assert.equal((await ctl('service logs --raw shop_first')).trim(), 'ok\nok\nok'),
      )
      await soon(async () => assert.equal(await newAddress(), undefined))
      await ctl('service rm shop_first')
    },
  )

  await t.test("the guests of another bridge may use the overlay's addresses", async () => {
    const { address } = await taskOn(n1, 'shop_api')
    // With bridge filtering, the engine's own rules would apply to the guests.
    await setFiltering(n1, 0)
    await sh(
      n1,
      `unshare --mount sh -ec 'mount -t tmpfs none /run; ip link add other up type bridge
       for guest in ${overlay}.1 ${address}; do
         ip netns add $guest
         ip link add veth$guest up master other type veth peer name eth0 netns $guest
         ip -n $guest link set eth0 up
         ip -n $guest address add $guest/24 dev eth0
       done
       timeout 20 ip netns exec ${overlay}.1 sh -c "until busybox ping -c1 -W1 ${address}; do :; done"
       ip link del other'`,
    )
    await setFiltering(n1, 1)
  })

  await t.test('mesh.callers names callers and ports, and restarts no task', async () => {
    await ctl('network isolate --off proxy')
    await expectCalls(foes, 'ok')
    await ctl('service update -d --label-add mesh.callers=client,stack/blog:9100 shop_api')
    await expectCalls([...foes, ...friends], 'refused')
    await expectCalls(
      foes,
      'ok',
      targets.map((it) => `${it}:9100`),
    )
    assert.deepEqual(await tasksOf('shop_api'), apis)
  })

  await t.test('a node that cannot enforce takes no guarded task, and says why', async () => {
    await setFiltering(n3, 0)
    await soon(() => assert.rejects(ctl('network isolate proxy'), /on n3: .*user namespace/))
    await create(
      'shop_lazy',
      '--constraint node.hostname==n3 --label mesh.callers=web --label mesh.sleep=5s',
      serve,
    )
    await soon(async () =>
      assert.match(await ctl('service ps --no-trunc shop_lazy'), /cannot enforce/),
    )
    await setFiltering(n3, 1)
    await soon(() => taskOn(n3, 'shop_lazy'))
  })

  await t.test('only an allowed caller wakes a service', async () => {
    const lazy = [await vipOf('shop_lazy')]
    await soon(async () => assert.equal(await n3.docker('ps', '-qf', 'name=shop_lazy'), ''))
    const before = await n3.docker('ps', '-aqf', 'name=shop_lazy')
    await expectCalls(foes, 'refused', lazy)
    assert.equal(await n3.docker('ps', '-aqf', 'name=shop_lazy'), before)
    await expectCalls(friends, 'ok', lazy)
  })

  await t.test(
    'during changes, a forbidden call never passes and an allowed call never fails',
    async () => {
      using intruders = new DisposableStack()
      let attempts = ''
      const addresses = Array.from({ length: 40 }, (_, at) => `${overlay}.${at + 2}`)
      for (const { prefix } of foes) {
        const program = [process.execPath, join(import.meta.dirname, 'intruder.ts'), ...addresses]
        const { stdout } = intruders.use(spawn('env', [...prefix, ...program]))
        stdout.on('data', (part: Buffer) => (attempts += part.toString()))
      }
      await create(
        'shop_client',
        '--replicas 3',
        'while :; do timeout 20 wget -qO- shop_api || echo failed; usleep 100000; done',
      )
      await tasksOf('shop_client')

      await ctl('service update --force shop_api')
      for (const engine of [n1, n2]) await setFiltering(engine, 0)
      await ctl('service scale shop_api=5')
      await ctl('node update --availability drain n3')
      await soon(async () => assert.equal(await n3.docker('ps', '-q'), ''))
      await ctl('service scale shop_api=2')
      // The other tasks may still be stopping.
      for (const engine of [n1, n2]) {
        await soon(async () =>
          assert.match(await engine.docker('ps', '-qf', 'name=shop_api'), /^\w+\s*$/),
        )
      }

      const lines = (await ctl('service logs --raw shop_client')).trim().split('\n')
      assert.deepEqual(new Set(lines), new Set(['ok']))
      assert.deepEqual(attempts.match(/connected .*/g), null)
      const { address } = await taskOn(n1, 'shop_api')
      assert.ok(attempts.includes(`ECONNREFUSED ${address}\n`), `${address} was tried`)
    },
  )

  await t.test('the rules hold without the daemon, and return without a quorum', async () => {
    const tasks = [await taskOn(n1, 'shop_api'), await taskOn(n2, 'shop_api')]
    const left = [vip, ...tasks.map(({ address }) => address)]
    await manager.killDaemon()
    await sh(n2, 'nft delete table ip mesh; nft delete table bridge mesh')
    await expectCalls(foes.slice(0, 2), 'refused', left)
    await expectCalls(tasks, 'ok', left)
  })
})
