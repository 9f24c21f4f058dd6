// The edge's aliases on real engines. Both workers serve the edge, and the manager does not.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import { eventually } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'

const address = '172.30.0.200'

const peerServer = String.raw`mkdir -p /tmp/cgi-bin && cd /tmp/cgi-bin
  printf '#!/bin/sh\necho Content-Type: text/plain\necho\necho $REMOTE_ADDR' >peer && chmod +x peer
  exec httpd -f -p 0.0.0.0:8000 -h /tmp`

const docker = ({ engine }: Machine, line: string, ...more: string[]): Promise<string> =>
  (engine ?? assert.fail()).docker(...line.split(' '), ...more)

/** Starts a container that answers with its client's address. */
const runServer = (machine: Machine, flags: string) =>
  docker(machine, `run -d --stop-signal KILL ${flags} busybox sh -c`, peerServer)

const routeFlags = (host: string): string =>
  `-l traefik.enable=true -l traefik.http.routers.${host}.rule=Host("${host}") -l traefik.http.services.${host}.loadbalancer.server.port=8000`

/** Returns the address with which a site sees a request that the container `from` sends to `origin`. */
const ask = async (machine: Machine, from: string, origin: string, host: string): Promise<string> =>
  (
    await docker(
      machine,
      `exec ${from} timeout 3 wget -qO- --header Host:${host} http://${origin}/cgi-bin/peer`,
    )
  ).trim()

test(
  'the edge answers at its aliases, and frees them again',
  { skip: enginesUnavailable() },
  async (t) => {
    await using fixture = await EngineFixture.ofEngines(['system', 'system', 'current'], {
      place: (_, number) => ({ role: number === 1 ? 'manager' : 'worker' }),
    })
    const [manager, ...workers] = fixture.machines
    const meshctl = (line: string) => ok(manager, ...line.split(' '))
    const awaitStates = (...states: string[]) =>
      eventually(async () => {
        const rows = await fixture.withClient(manager, (it) => it.call('GET /mesh/edge/aliases'))
        assert.deepEqual(
          rows.map(({ State }) => State),
          states,
          JSON.stringify(rows),
        )
      })

    await meshctl('edge update --constraint node.role==worker --entrypoint-add web=8080')
    await meshctl('edge enable')

    await t.test("takes a container's name and address when it stops", async () => {
      for (const machine of workers) {
        const { name } = machine
        await docker(machine, 'network create --subnet 172.30.0.0/24 proxy')
        await runServer(machine, `--name traefik --network proxy --ip ${address}`)
        await runServer(machine, '--name tunnel --network proxy --ip 172.30.0.100')
        await runServer(machine, `--network proxy ${routeFlags(`app-${name}`)}`)
        await runServer(machine, `--network host ${routeFlags(`host-${name}`)}`)
        await meshctl(
          `edge update --containers-add ${name} --containers-opt network=proxy --alias-add network=proxy,node=${name},name=traefik,address=${address},port=web:8000`,
        )
        assert.equal(await ask(machine, 'tunnel', 'traefik:8000', 'any'), '172.30.0.100')
      }
      await awaitStates('waiting', 'waiting')

      await Promise.all(workers.map((machine) => docker(machine, 'stop traefik')))
      await awaitStates('active', 'active')
      for (const machine of workers) {
        for (const site of ['app', 'host']) {
          assert.equal(
            await ask(machine, 'tunnel', 'traefik:8000', `${site}-${machine.name}`),
            address,
          )
        }
      }
    })

    await t.test('answers on overlay networks, also on a node outside the edge', async () => {
      const [worker] = workers
      await meshctl('network create --driver overlay --attachable open')
      await meshctl('network create --driver overlay --attachable --internal closed')
      for (const [machine, network] of [
        [manager, 'open'],
        [worker, 'closed'],
      ] as const) {
        await meshctl(`edge update --alias-add network=${network},name=traefik,port=web:80`)
        const gateway = await eventually(() =>
          docker(machine, `network inspect ${network} -f`, '{{(index .IPAM.Config 0).Gateway}}'),
        )
        await runServer(machine, `--name client --network ${network} --dns ${gateway.trim()}`)
        assert.equal(
          await eventually(() => ask(machine, 'client', 'traefik', `app-${worker.name}`)),
          address,
        )
      }
    })

    await t.test('lets the container start again once the edge is disabled', async () => {
      // A task can inherit the label of a placeholder from its image, and is still no placeholder.
      const [worker] = workers
      await runServer(worker, '--name task -l mesh.task=a -l mesh.edge.alias=a')

      await meshctl('edge disable')
      await awaitStates()
      for (const machine of workers) {
        await docker(machine, 'start traefik')
        assert.equal(
          await eventually(() => ask(machine, 'tunnel', 'traefik:8000', 'any')),
          '172.30.0.100',
        )
      }
      assert.match(await docker(worker, 'ps --format {{.Names}}'), /^task$/m)
    })
  },
)
