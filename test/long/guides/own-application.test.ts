// Follows docs/apps/images.md with Django and PostgreSQL: its file, its variables and its two recipes, unchanged.
// Each test starts from the state that the one before it left.
import assert from 'node:assert/strict'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { parseEnv } from 'node:util'
import { productRoot } from '#platform/runtime/paths.ts'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { describeVisits, ReleasedSite } from '#test/e2e/stacks/released-site.ts'
import { runProgram } from '#test/support/daemon.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { ok, outputOf } from '#test/support/meshctl.ts'
import { consoleSteps, documentedCommands } from '#test/support/package/documents.ts'
import { postgresImage } from '#test/support/volumes/postgres-image.ts'
import { readSourceFile } from '#tools/packaging/release.ts'
import { importBaseImages, shopSources } from '../releases/django-images.ts'

const pagePath = 'docs/apps/images.md'
const page = readSourceFile(pagePath)
const firstPassword = 'a-long-random-password'
const stagingPassword = 'another-password'

/** Returns the page's first block of a language after a heading. */
const blockAfter = (heading: string, language: string): string =>
  new RegExp(`^#+ ${heading}$.*?^\`{3}${language}\n(.*?)^\`{3}`, 'ms').exec(page)?.[1] ??
  assert.fail(`${pagePath} has no block under "${heading}"`)

/** Like the public image, it trusts its own container, and asks everyone else for a password. */
const postgresEntrypoint = `#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
  mkdir -p /var/run/postgresql
  chown postgres "$PGDATA" /var/run/postgresql && chmod 700 "$PGDATA"
  export POSTGRES_PASSWORD="$(cat "$POSTGRES_PASSWORD_FILE")"
  exec su -p postgres -c "exec $0"
fi
if [ ! -f "$PGDATA/PG_VERSION" ]; then
  echo "$POSTGRES_PASSWORD" >/tmp/password
  initdb --no-sync --no-locale -U postgres -A trust --pwfile /tmp/password
  echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
fi
exec postgres -h '*' -F
`

/** Each request logs in anew, so no open connection can hide a password that has stopped working. */
const sources = {
  ...shopSources('unused'),
  '.dockerignore': '*.env\n',
  'manage.py': `
from django.core.management import execute_from_command_line
execute_from_command_line()
`,
  'shop/settings.py': `
import os, urllib.parse
url = urllib.parse.urlsplit(open('/run/secrets/db_url').read())
SECRET_KEY = 'test'
ALLOWED_HOSTS = [os.environ['SITE']]
INSTALLED_APPS = ['shop']
ROOT_URLCONF = 'shop.urls'
TIME_ZONE = 'UTC'
DATABASES = {'default': {
    'ENGINE': 'django.db.backends.postgresql', 'HOST': url.hostname, 'NAME': url.path[1:],
    'USER': url.username, 'PASSWORD': url.password,
}}
`,
  'shop/urls.py': `
from django.db import connection
from django.http import HttpResponse
from django.urls import path
def home(request):
    cursor = connection.cursor()
    cursor.execute('select session_user, current_user, count(*) from products')
    return HttpResponse('%s as %s: %d' % cursor.fetchone())
urlpatterns = [path('', home)]
`,
}

describe('the guide for your own application', { skip: enginesUnavailable() }, () => {
  const scope = new AsyncDisposableStack()
  let fixture: EngineFixture
  let shop: ReleasedSite
  let project = ''

  /** Runs a script in the project's folder. */
  async function run(script: string): Promise<string> {
    const [{ daemon, engine }] = fixture.machines
    const env = {
      PATH: `${join(productRoot, 'bin')}:${process.env['PATH']}`,
      MESH_HOST: `unix://${daemon.socketPath}`,
      DOCKER_HOST: `unix://${engine?.socket}`,
    }
    const args = ['-C', project, 'sh', '-c', script]
    return await outputOf(runProgram('env', args, { env, timeoutMs: 240_000 }), script)
  }

  /** Returns the login with which production is deployed. */
  const currentUrl = (): string =>
    parseEnv(readFileSync(join(project, '.env'), 'utf8'))['DB_URL'] ?? assert.fail()

  /** Whether a stack's database accepts a login over the stack's network. */
  async function accepts(stack: string, url: string): Promise<boolean> {
    const psql = ['exec', `${stack}_db`, 'psql', url, '-c', 'select']
    const { code, stderr } = await fixture.machines[0].daemon.meshctl(...psql)
    if (code !== 0) assert.match(stderr, /password authentication failed/)
    return code === 0
  }

  function writeProject(): void {
    const variables = (page.match(/(?<=^ {4})(?:SITE|DB_\w+)=.*\n/gm) ?? []).join('')
    const files = {
      ...sources,
      'compose.yaml': blockAfter('Deploy your own application', 'yaml'),
      '.env': variables,
      'staging.env': variables.replace('shop.', 'staging.').replace(firstPassword, stagingPassword),
    }
    for (const [path, text] of Object.entries(files)) {
      mkdirSync(dirname(join(project, path)), { recursive: true })
      writeFileSync(join(project, path), text)
    }
  }

  before(async () => {
    fixture = scope.use(
      await EngineFixture.ofEngines(['system', 'current', 'current'], {
        place: (_, number) => ({ role: number === 1 ? 'manager' : 'worker' }),
      }),
    )
    const [n1] = fixture.machines
    project = join(fixture.dir, 'project')
    writeProject()
    await Promise.all([
      importBaseImages(fixture, { django: [n1], postgres: [] }),
      importImage(fixture, 'postgres:17', postgresImage(postgresEntrypoint, {}), [n1]),
      ReleasedSite.enableEdge(fixture),
    ])

    // With a pushed image of that name, no deploy asks the public registry.
    await run('meshctl image push postgres:17')
    await run(consoleSteps(page)[0]?.command ?? assert.fail())
    await run(`meshctl exec shop_db psql -U postgres -c "insert into products values ('tea')"`)
    shop = new ReleasedSite(fixture, 'shop.example.com')
    shop.pauseMs = 100
    await shop.waitForAnswer('postgres as postgres: 1')
  })
  after(() => scope.disposeAsync())

  const changePassword = blockAfter("Changing the database's password", 'sh')
  const nextTime = /begin with `(.*?)`/.exec(page)?.[1] ?? assert.fail()
  const firstUrl = `postgres://postgres:${firstPassword}@db/postgres`

  for (const { roles, script } of [
    { roles: ['postgres', 'app2'], script: changePassword },
    { roles: ['app2', 'app3'], script: changePassword.replace(/.*/, nextTime) },
  ]) {
    test(`a change from ${roles.join(' to ')} fails no request, and ends the old password`, async (t) => {
      const oldUrl = currentUrl().replace('${DB_PASSWORD}', firstPassword)
      assert.ok(await accepts('shop', oldUrl))

      const { output, answers, visits } = await shop.during(async () => ({
        output: await run(script),
      }))
      t.diagnostic(`${visits.length} requests`)
      const expected = roles.map((role) => `${role} as postgres: 1`)
      assert.deepEqual(answers, expected, output)
      assert.equal(await accepts('shop', oldUrl), false)
    })
  }

  test("staging gets production's data, and accepts only its own password", async (t) => {
    const [n1] = fixture.machines
    const staging = new ReleasedSite(fixture, 'staging.example.com')
    await ok(n1, 'backup', 'target', 'add', 'local', 'node:n1')
    await Promise.all([
      ok(n1, 'backup', 'run', 'shop'),
      run(documentedCommands(pagePath, 'Staging')[0] ?? assert.fail()),
    ])
    await staging.waitForAnswer('postgres as postgres: 0')

    const script = blockAfter("Production's data, with passwords of its own", 'sh')
    const { output, answers, visits } = await shop.during(async () => ({
      output: await run(script),
    }))
    t.diagnostic(describeVisits(visits, 'app3 as postgres: 1'))
    assert.deepEqual(answers, ['app3 as postgres: 1'], output)
    assert.equal(await staging.get('/'), 'postgres as postgres: 1')

    const stagingUrl = firstUrl.replace(firstPassword, stagingPassword)
    const acceptedBy = (stack: string): Promise<boolean[]> =>
      Promise.all([currentUrl(), stagingUrl].map((url) => accepts(stack, url)))
    assert.deepEqual(await acceptedBy('staging'), [false, true])
    assert.deepEqual(await acceptedBy('shop'), [true, false])
  })
})
