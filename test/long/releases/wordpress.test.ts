// Releases of Debian's WordPress, which answers 500 both for a broken plugin and for a database that is down.
import assert from 'node:assert/strict'
import { existsSync, globSync } from 'node:fs'
import { after, before, describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { describeVisits, releasedHost, ReleasedSite } from '#test/e2e/stacks/released-site.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { ok } from '#test/support/meshctl.ts'

const modules = '/usr/lib/apache2/modules'
const apacheModules = ['mpm_prefork', 'authz_core', 'dir']
const phpExtensions = ['mysqlnd', 'mysqli', 'ctype']

const apacheConfig = (php: string): string => `
${apacheModules.map((name) => `LoadModule ${name}_module ${modules}/mod_${name}.so`).join('\n')}
LoadModule php_module ${php}
ServerName ${releasedHost}
Listen 0.0.0.0:8080
# Apache's default of 256 exceeds MariaDB's 151 connections, so WordPress would answer 500 after a stall.
MaxRequestWorkers 32
User nobody
Group nogroup
PidFile /tmp/apache.pid
ErrorLog /dev/stderr
DocumentRoot /usr/share/wordpress
FallbackResource /index.php
PHPIniDir /etc
<FilesMatch \\.php$>
  SetHandler application/x-httpd-php
</FilesMatch>
`

const phpConfig = `
${phpExtensions.map((name) => `extension=${name}`).join('\n')}
zend_extension=opcache
display_errors=Off
log_errors=On
`

const wordpressConfig = `<?php
define('DB_HOST', 'db'); define('DB_USER', 'root'); define('DB_PASSWORD', '');
define('WP_HOME', 'https://${releasedHost}'); define('WP_SITEURL', WP_HOME);
define('WP_CONTENT_DIR', '/content'); define('DISABLE_WP_CRON', true); define('WP_HTTP_BLOCK_EXTERNAL', true);
`

/** Answers with the version once WordPress has read the page from its database. A broken release calls a missing function. */
const plugin = `<?php
add_action('template_redirect', fn () => getenv('IS_BROKEN') ? missing_function() : exit(getenv('VERSION')), 20);
`

/** Stores a row for each page view. */
const counter = `<?php
add_action('template_redirect', fn () => $GLOBALS['wpdb']->query("insert into wp_links set link_notes = ''"));
`

const migration = `<?php (new mysqli('db', 'root', '', 'wordpress'))->query('delete from wp_links');`

const oldestView = `echo (new mysqli('db', 'root', '', 'wordpress'))->query('select min(link_id) from wp_links')->fetch_row()[0];`

const installer = `<?php
$_SERVER['HTTP_HOST'] = '${releasedHost}';
define('WP_INSTALLING', true);
function wp_new_blog_notification() {}
require '/usr/share/wordpress/wp-load.php';
require '/usr/share/wordpress/wp-admin/includes/upgrade.php';
if (!is_blog_installed()) wp_install('Shop', 'admin', 'admin@${releasedHost}', false, '', 'secret');
`

/** Like the public image, it first creates the files in a run of their own. Before that run ends, they survive no crash. */
const databaseScript = `#!/bin/sh
server='mariadbd --no-defaults --user=root --datadir=/data --socket=/tmp/socket --skip-grant-tables --innodb-log-file-size=8M'
[ -e /data/ibdata1 ] || $server --bootstrap </dev/null
mkdir -p /data/wordpress
exec $server
`

async function importImages(fixture: EngineFixture): Promise<void> {
  assert.ok(existsSync('/usr/share/wordpress'), 'wordpress is not installed')
  const [php = assert.fail('libapache2-mod-php is not installed')] = globSync(
    `${modules}/libphp*.so`,
  )

  await importImage(fixture, 'mariadb', {
    programs: ['/usr/sbin/mariadbd'],
    paths: ['/usr/share/mysql/english'],
    files: { '/start': databaseScript },
    changes: ['CMD ["/start"]'],
  })
  await importImage(fixture, 'wordpress', {
    programs: ['/usr/sbin/apache2', '/usr/bin/php'],
    binaries: [
      php,
      ...apacheModules.map((name) => `${modules}/mod_${name}.so`),
      ...globSync(`/usr/lib/php/*/{opcache,${phpExtensions.join()}}.so`),
    ],
    paths: [...globSync('/usr/share/wordpress/!(wp-content)'), '/usr/share/zoneinfo/UTC'],
    files: {
      '/etc/apache.conf': apacheConfig(php),
      '/etc/php.ini': phpConfig,
      '/etc/wordpress/config-default.php': wordpressConfig,
      '/content/mu-plugins/version.php': plugin,
      '/content/mu-plugins/counter.php': counter,
      '/install.php': installer,
      '/erase.php': migration,
    },
    changes: ['CMD ["apache2", "-f", "/etc/apache.conf", "-DFOREGROUND"]'],
  })
}

function fileOf(
  labels: object,
  environment: object,
  { hasDatabase = true, web = {} } = {},
): string {
  const services = {
    db: {
      image: 'mariadb',
      volumes: ['data:/data'],
      healthcheck: { test: 'netstat -ltn | grep -q :3306', interval: '1s', start_period: '1m' },
      deploy: { replicas: hasDatabase ? 1 : 0 },
    },
    install: {
      image: 'wordpress',
      command: 'php -c /etc/php.ini /install.php',
      depends_on: { db: { condition: 'service_healthy' } },
      deploy: { mode: 'replicated-job' },
    },
    web: { image: 'wordpress', environment, deploy: { labels }, ...web },
  }
  return JSON.stringify({ services, volumes: { data: {}, uploads: {} } })
}

const traefikLabels = {
  'traefik.enable': 'true',
  'traefik.http.routers.site.rule': `Host(\`${releasedHost}\`)`,
  'traefik.http.routers.site.tls': 'true',
  'traefik.http.routers.site.middlewares': 'small',
  'traefik.http.middlewares.small.compress': 'true',
  'traefik.http.services.site.loadbalancer.server.port': '8080',
}

/** Deploys a file whose new task answers 500, and checks that only the version `working` serves visitors. */
async function assertRefused(site: ReleasedSite, file: string, working: string): Promise<void> {
  const { code, err, output, answers, visits } = await site.release(file)
  const failures = visits.filter(({ answer }) => answer !== working)
  // The body and the duration tell a broken release's error from that of an overloaded old version.
  const firstFailures = `${failures.length} failed: ${JSON.stringify(failures.slice(0, 3))}`
  assert.deepEqual([code, answers], [7, [working]], `${output}\n${firstFailures}`)

  // Without the task's output, which is so long that a failed assertion would cut off the verdict.
  const verdict = err.replaceAll(/^ {2}\| .*\n/gm, '')
  // With Traefik's labels the old task has stopped, so its visitors wait, and the limit is not 60 s.
  assert.match(verdict, /refused for 20 s .*mesh\.update\.deadline/)
  assert.match(verdict, /got status 500, but 200 from the old version/)
}

describe('releases of a WordPress site', { skip: enginesUnavailable() }, () => {
  const scope = new AsyncDisposableStack()
  let fixture: EngineFixture

  before(async () => {
    fixture = scope.use(await EngineFixture.ofEngines(['current', 'system', 'current']))
    await importImages(fixture)
  })
  after(() => scope.disposeAsync())

  async function startSite(file: string): Promise<ReleasedSite> {
    const site = await ReleasedSite.start(fixture, file, 'v1')
    // At the usual rate, WordPress needs most of a core. If it falls behind, the old task misses its probe.
    site.pauseMs = 250
    return site
  }

  test("with Traefik's labels and compress, good releases pass, also without the database, and a fatal error fails no request", async () => {
    await using site = await startSite(fileOf(traefikLabels, { VERSION: 'v1' }))

    const good = await site.release(fileOf(traefikLabels, { VERSION: 'v2' }))
    assert.deepEqual([good.code, good.answers], [0, ['v1', 'v2']], good.output)
    assert.doesNotMatch(good.err, /both/)

    const broken = fileOf(traefikLabels, { VERSION: 'v3', IS_BROKEN: '1' })
    await assertRefused(site, broken, 'v2')

    const stopped = await site.release(
      fileOf(traefikLabels, { VERSION: 'v2' }, { hasDatabase: false }),
    )
    assert.equal(stopped.answers.at(-1), 'status 500', stopped.output)
    const blind = await site.release(
      fileOf(traefikLabels, { VERSION: 'v4' }, { hasDatabase: false }),
    )
    assert.equal(blind.code, 0, blind.output)
    assert.match(blind.err, /both the old and the new version fail GET .* with status 500/)

    const started = await site.release(fileOf(traefikLabels, { VERSION: 'v4' }))
    assert.equal(started.visits.at(-1)?.answer, 'v4', started.output)
  })

  test('with uploads, a failed release goes back, and its database only on request', async (t) => {
    const start = 'exec apache2 -f /etc/apache.conf -DFOREGROUND'
    const volumes = ['uploads:/content/uploads']
    const release = (script: string, environment: object = { VERSION: 'v1' }): string => {
      const web = { volumes, command: ['sh', '-c', script] }
      return fileOf({ 'mesh.route': `${releasedHost}:8080` }, environment, { web })
    }
    await using site = await startSite(release(start))
    const php = ['php', '-c', '/etc/php.ini']
    const findOldestView = async () =>
      Number(await ok(fixture.machines[0], 'exec', 'released_web', ...php, '-r', oldestView))

    assert.equal(await site.get('/'), 'v1')
    const oldest = await findOldestView()
    assert.ok(oldest > 0)

    const erase = `${php.join(' ')} /erase.php`
    const file = release(`${erase}; ${start}`, { IS_BROKEN: '1' })
    const { code, output, answers, visits } = await site.release(file)
    t.diagnostic(describeVisits(visits, 'v1'))
    assert.deepEqual([code, answers], [7, ['v1']], output)
    assert.match(output, /data stays as this deploy has left it; `meshctl stack rollback --data/)
    assert.notEqual(await findOldestView(), oldest, 'the erased rows have not returned')

    await ok(fixture.machines[0], 'stack', 'rollback', '--data', '--yes', 'released')
    assert.equal(await findOldestView(), oldest, 'the erased rows have returned')
    assert.equal(await site.get('/'), 'v1')
  })
})
