import assert from 'node:assert/strict'
import { test } from 'node:test'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { outputOf } from '#test/support/meshctl.ts'

const run = ({ socketPath }: ApiServer, line: string) => meshctl(socketPath, line.split(' '))

const output = async (server: ApiServer, line: string): Promise<string> =>
  (await outputOf(run(server, line))).trim()

test('network create makes an overlay with the given settings, which ls and inspect show', async () => {
  await using server = await startApi()
  const ipam =
    '--subnet 10.8.0.0/16 --gateway 10.8.0.9 --ip-range 10.8.4.0/22 --aux-address r=10.8.4.7'
  const id = await output(
    server,
    `network create --attachable --internal ${ipam} --label a=b -o encrypted n10`,
  )
  await output(server, 'network create n9')
  const format = '{{.Driver}},{{.Attachable}},{{.Internal}},{{.Labels.a}},{{.Options|json}}'
  assert.equal(
    await output(server, `network inspect -f ${format} n10`),
    'overlay,true,true,b,{"encrypted":""}',
  )
  assert.deepEqual(
    JSON.parse(await output(server, 'network inspect -f {{.IPAM.Config|json}} n10')),
    [
      {
        Subnet: '10.8.0.0/16',
        Gateway: '10.8.0.9',
        IPRange: '10.8.4.0/22',
        AuxiliaryAddresses: { r: '10.8.4.7' },
      },
    ],
  )
  assert.equal(await output(server, 'network ls --format {{.Name}}'), 'ingress\nn9\nn10')
  assert.equal(await output(server, 'network ls -q --no-trunc -f label=a'), id)
  assert.equal(
    await output(server, 'network ls -f name=n10'),
    `NETWORK ID     NAME      DRIVER    SCOPE\n${id.slice(0, 12)}   n10       overlay   swarm`,
  )
})

test('network create rejects a gateway or a range outside the subnets', async () => {
  await using server = await startApi()
  const subnet = '--subnet 10.8.0.0/24'
  for (const flags of [
    '--gateway 10.8.0.1',
    `${subnet} --ip-range 10.9.0.0/25`,
    '--subnet 10.8.0.0',
  ]) {
    assert.equal((await run(server, `network create ${flags} n`)).code, 2, flags)
  }
})

test('network rm continues after a missing network, and prune needs a confirmation', async () => {
  await using server = await startApi()
  for (const name of ['a', 'b', 'used']) await output(server, `network create ${name}`)
  await output(server, 'service create -d --network used img')
  const { code, out } = await run(server, 'network rm missing a')
  assert.deepEqual({ code, out }, { code: 3, out: 'a\n' })
  assert.equal(await output(server, 'network rm -f missing'), '')
  assert.equal((await run(server, 'network prune')).code, 1)
  const pruned = await meshctl(server.socketPath, ['network', 'prune'], { line: 'y' })
  assert.equal(pruned.out, 'Deleted Networks:\nb\n\n')
})

test("a service's networks are added and removed by name", async () => {
  await using server = await startApi()
  const front = await output(server, 'network create front')
  const back = await output(server, 'network create back')
  const networks = async (): Promise<unknown> =>
    JSON.parse(await output(server, 'service inspect -f {{.Spec.TaskTemplate.Networks|json}} web'))
  await output(server, 'service create -d --name web --network name=front,alias=w,alias=www img')
  assert.deepEqual(await networks(), [{ Target: front, Aliases: ['w', 'www'] }])
  assert.match(
    await output(server, 'service inspect --pretty web'),
    /Networks:\n front\n {2}Virtual IP:\t[\d./]+\n {2}Aliases:\tw www\nEndpoint Mode:\tvip/,
  )
  assert.equal((await run(server, 'service update -d --network-add front web')).code, 4)
  assert.equal((await run(server, 'service update -d --network-rm missing web')).code, 3)
  assert.equal((await run(server, 'service update -d --network-add alias=x web')).code, 2)
  await output(
    server,
    'service update -d --network-rm front --network-add front --network-add back web',
  )
  assert.deepEqual(await networks(), [{ Target: front }, { Target: back }])
  await output(server, 'service update -d --endpoint-mode dnsrr --network-rm front web')
  assert.match(
    await output(server, 'service inspect --pretty web'),
    /Networks:\n back\nEndpoint Mode:\tdnsrr/,
  )
})
