import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { condaProgram } from '#test/support/conda-program.ts'
import { runProgram } from '#test/support/daemon.ts'
import type { EngineFixture, Machine } from '#test/support/docker/engine-fixture.ts'
import { waitFor } from '#test/support/eventually.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { getOver } from '#test/support/http.ts'
import { ok, outputOf, succeeded } from '#test/support/meshctl.ts'
import { htpasswd } from '../../src/model/edge/label-cases.ts'
import { timeoutMs, type Scenario } from '../engines/scenario-context.ts'

const port = 18_590
const authorization = `Basic ${btoa('user:test')}`
/** Traefik's program needs the machine's dynamic loader. */
const libraries = ['/lib', '/lib64'].filter(existsSync).map((path) => `'${path}:${path}:ro'`)

/** The login is defined on Traefik's own container, so it would vanish with that container. */
const projectFile = (traefik: string, socket: string): string => `
x-site: &site
  image: busybox
  stop_signal: SIGKILL
  expose: [80]
  command: [sh, -c, 'echo $$NAME >/tmp/index.html && exec httpd -f -p 80 -h /tmp']
services:
  traefik:
    image: busybox
    stop_signal: SIGKILL
    entrypoint: [/traefik]
    command:
      - --entrypoints.web.address=:80
      - --entrypoints.web.http.middlewares=login@docker
      - --providers.docker.exposedbydefault=false
      - --providers.docker.network=shop_default
      - --providers.docker.constraints=!Label(\`zone\`,\`private\`)
      - --accesslog
    ports: ['${port}:80']
    volumes: ['${traefik}:/traefik:ro', '${socket}:/var/run/docker.sock', ${libraries.join()}]
    labels: [traefik.enable=true, 'traefik.http.middlewares.login.basicauth.users=${htpasswd}']
  web:
    <<: *site
    environment: [NAME=web]
    networks: [back, default]
    labels:
      - traefik.enable=true
      - traefik.http.routers.web.rule=Host(\`shop.test\`)
      - traefik.http.routers.api.rule=Host(\`shop.test\`) && PathPrefix(\`/api\`)
      - traefik.http.routers.api.middlewares=office
      - traefik.http.middlewares.office.ipallowlist.sourcerange=192.0.2.0/24
  blog: { <<: *site, environment: [NAME=blog], labels: [traefik.enable=true] }
  admin: { <<: *site, labels: [traefik.enable=true, zone=private] }
  db: { <<: *site, networks: [back] }
networks: { back: {} }
`

/** By host and path: the response without the login, and with it. */
const expected = {
  'shop.test/': '401 web',
  'shop.test/api': '401 403',
  'blog-shop/': '401 blog',
  'admin-shop/': '404 404',
  'db-shop/': '404 404',
}

async function responsesOf(fixture: EngineFixture, machine: Machine): Promise<object> {
  const get = async (site: string, fields: Record<string, string>): Promise<string> => {
    const [host = '', path] = site.split(/(?=\/)/)
    const socket = await fixture.connect(machine, port)
    const { status, body } = await getOver(socket, { host, ...fields }, timeoutMs, path)
    return status === 200 ? body.trim() : String(status)
  }
  const responses: Record<string, string> = {}
  for (const site of Object.keys(expected)) {
    responses[site] = `${await get(site, {})} ${await get(site, { authorization })}`
  }
  return responses
}

/** It changes the settings of the edge, so it runs after the other scenarios that do. */
export const movedProject: Scenario = {
  name: 'a Compose project behind a real Traefik is moved by one command, and keeps its login',
  only: 'docker',
  async run(fixture) {
    const home = fixture.machines.find(({ engine }) => engine?.kind === 'current')
    const [manager, other] = fixture.machines.filter((machine) => machine !== home)
    assert.ok(home?.engine && manager && other)
    const { socket } = home.engine
    const file = join(fixture.dir, 'shop', 'compose.yaml')
    await mkdir(join(fixture.dir, 'shop'))
    await writeFile(file, projectFile(await condaProgram('traefik'), socket))
    const env = { DOCKER_HOST: `unix://${socket}` }
    const program = await condaProgram('docker-compose')
    const compose = (...args: string[]): Promise<string> =>
      outputOf(runProgram(program, ['-f', file, ...args], { env, timeoutMs }), args.join(' '))
    const waitForResponses = (machine: Machine, responses: object): Promise<void> =>
      waitFor(`${machine.name} serves the project`, async () => {
        assert.deepEqual(await responsesOf(fixture, machine), responses)
        return true
      })
    await compose('up', '-d')
    await waitForResponses(home, expected).catch(async (cause: unknown) => {
      throw new Error(await compose('logs', '--tail', '20', 'traefik'), { cause })
    })

    // The command goes to another manager, so it must find Traefik's node by itself.
    await succeeded(
      meshctl(manager.daemon.socketPath, ['edge', 'import', file], { env, speedup: 1 }),
    )
    await waitForResponses(other, expected)
    await compose('rm', '--stop', '--force', 'traefik')
    for (const machine of fixture.machines) await waitForResponses(machine, expected)
    await waitFor('the access log names the route', async () => {
      const log = await readFile(join(other.daemon.options.dir, 'data', 'access.log'), 'utf8')
      return / - user \[.*"GET \/ HTTP\/1.1" 200 .*"web@docker"/.test(log)
    })

    await compose('stop', 'blog')
    await waitForResponses(other, { ...expected, 'blog-shop/': '404 404' })
    await compose('down')
    const reset = ['--entrypoint-opt', 'web.middlewares=', '--access-log', 'none']
    await ok(home, 'edge', 'update', '--containers-rm', home.name, ...reset)
    await ok(home, 'edge', 'disable')
  },
}
