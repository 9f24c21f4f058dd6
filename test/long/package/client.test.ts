// The npm package of meshctl on the user's own Node. `test/long/hosts/published.test.ts` uses it over SSH.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { parseSync, Visitor } from 'oxc-parser'
import { productRoot, productVersion } from '#platform/runtime/paths.ts'
import { runProgram } from '#test/support/daemon.ts'
import { DashboardSession } from '#test/support/dashboard-session.ts'
import { holdImage } from '#test/support/images/docker-script.ts'
import { startImageCluster } from '#test/support/images/image-cluster.ts'
import { testImage } from '#test/support/images/test-image.ts'
import { outputOf, succeeded } from '#test/support/meshctl.ts'
import { inRunnerNetwork } from '#test/support/namespaces.ts'
import { oldestNode, unpackNode } from '#test/support/package/stock-node.ts'

const dir = mkdtempSync(join(tmpdir(), 'meshd-client-'))
const meshctl = join(dir, 'bin/meshctl')
const lib = join(dir, 'lib/node_modules/meshctl/lib')

/** Prints the names of all globals and of the exports of the modules in its arguments, with their members. */
const listNamesProgram = `
const names = new Set()
function visit(value, depth) {
  if (depth === 0 || Object(value) !== value) return
  for (const name of Object.getOwnPropertyNames(value)) {
    names.add(name)
    try { visit(value[name], depth - 1) } catch {}
  }
}
for (const name of Object.getOwnPropertyNames(globalThis).filter((name) => /^[A-Z]/.test(name))) {
  names.add(name)
  visit(globalThis[name], 2)
}
for (const name of process.argv.slice(1)) visit(require(name), 3)
process.on('unhandledRejection', () => {})
// No module exports the class of a file handle.
require('node:fs/promises').open('/dev/null').then((file) => {
  visit(Object.getPrototypeOf(file), 1)
  console.log([...names].join(' '))
  return file.close()
})`

/** Returns the names that a Node offers to `code`. */
async function offeredNames(node: string, code: string): Promise<Set<string>> {
  const modules = new Set(code.match(/(?<=")node:[\w/]+(?="\))/g))
  const args = ['-e', listNamesProgram, ...modules]
  return new Set((await outputOf(runProgram(node, args))).trim().split(' '))
}

function addName(names: Set<string>, node: object): void {
  if ('name' in node) names.add(String(node.name))
}

/** Returns the names of the members and classes that `code` uses, and does not define. */
function usedNames(code: string): Set<string> {
  const used = new Set<string>()
  const defined = new Set<string>()
  new Visitor({
    MemberExpression: ({ property }) => addName(used, property),
    NewExpression: ({ callee }) => addName(used, callee),
    Property: ({ key }) => addName(defined, key),
    MethodDefinition: ({ key }) => addName(defined, key),
    PropertyDefinition: ({ key }) => addName(defined, key),
  }).visit(parseSync('meshctl.js', code).program)
  return used.difference(defined)
}

describe('the npm package of meshctl', () => {
  const nodeFolders = new Map([[process.versions.node, dirname(process.execPath)]])

  before(async () => {
    const script = `npm run --prefix ${productRoot} package -- --format npm --out ${dir}
      npm install --global --offline --prefix ${dir} ${dir}/meshctl-${productVersion}.tgz`
    await succeeded(runProgram('env', inRunnerNetwork('sh', '-ec', script), { timeoutMs: 600_000 }))
    nodeFolders.set(oldestNode, await unpackNode(oldestNode, dir))
  })
  after(() => rmSync(dir, { recursive: true }))

  test('npm installs it on a computer that claims to be a Mac', async () => {
    const imitation = join(dir, 'mac.cjs')
    writeFileSync(imitation, "Object.defineProperty(process, 'platform', { value: 'darwin' })")
    const script = `npm install --global --offline --prefix ${dir}/mac ${dir}/meshctl-*.tgz >&2
      ${dir}/mac/bin/meshctl version --format '{{.Client.Os}}'`
    await using cluster = await startImageCluster()
    const env = {
      NODE_OPTIONS: `--require ${imitation}`,
      MESH_HOST: `unix://${cluster.socketPath}`,
      PATH: `${nodeFolders.get(oldestNode)}:${process.env['PATH']}`,
    }
    assert.equal(await outputOf(runProgram('sh', ['-ec', script], { env })), 'darwin\n')
  })

  test('it names a Node that is too old', async () => {
    const env = { PATH: await unpackNode('24.0.0', dir) }
    const { code, stderr } = await runProgram(meshctl, ['--help'], { env })
    assert.match(stderr, /^error: meshctl cannot run on Node 24.0.0\ntry: /)
    assert.equal(code, 1)
  })

  // This compares only names, but it covers the commands that no test runs on an older Node.
  test('it uses no function that only a newer Node has', async () => {
    const code = readFileSync(join(lib, 'meshctl-main.js'), 'utf8').replaceAll('\\\n', '')
    const needed = usedNames(code).intersection(await offeredNames(process.execPath, code))
    assert.ok(needed.has('toSorted') && needed.has('mkdtempDisposableSync'))

    const offered = await offeredNames(`${nodeFolders.get(oldestNode)}/node`, code)
    assert.deepEqual([...needed.difference(offered)], [])
  })

  for (const version of [oldestNode, process.versions.node]) {
    test(`on Node ${version}, it keeps a context, builds and deploys a stack, and serves the dashboard`, async () => {
      await using cluster = await startImageCluster()
      await holdImage(cluster, testImage(['base']), 'classic')
      const env = {
        XDG_CONFIG_HOME: cluster.root,
        DOCKER_CONTEXT: 'cluster',
        PATH: `${nodeFolders.get(version)}:${cluster.root}/bin:${process.env['PATH']}`,
      }
      async function run(command: string): Promise<string> {
        const { stdout, stderr } = await succeeded(runProgram(meshctl, command.split(' '), { env }))
        assert.doesNotMatch(stderr, /\(node:\d+\)/)
        return stdout
      }

      await run(`context create prod unix://${cluster.socketPath}`)
      await run('context use prod')
      const file = join(cluster.root, 'compose.yaml')
      writeFileSync(file, 'services: {web: {image: shop/web, build: .}}')
      await run(`stack deploy --build --detach -c ${file} shop`)
      assert.match(await run('service ls'), /shop_web/)
      assert.match(await run('image ls'), /shop\/web:latest .* ago/)

      using child = spawn(meshctl, ['dashboard', '--no-open'], { env })
      const exited = once(child, 'exit')
      const [output] = (await Promise.race([once(child.stdout, 'data'), exited])) as unknown[]
      const browser = new DashboardSession(/http:\S+/.exec(String(output))?.[0] ?? '')
      assert.equal(await browser.signIn(), 200)
      assert.equal((await browser.call('/main.js')).status, 200)
      assert.match((await browser.call('/api/mesh/images')).body, /shop\/web/)
      child.kill('SIGINT')
      assert.deepEqual(await exited, [0, null])
    })
  }
})
