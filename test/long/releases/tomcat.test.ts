// Releases of a site on Debian's Tomcat, which stays up and answers 404 if its application does not start.
import assert from 'node:assert/strict'
import { existsSync, globSync, realpathSync } from 'node:fs'
import { after, before, describe, test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { ReleasedSite } from '#test/e2e/stacks/released-site.ts'
import { EngineFixture } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'
import { assertRefused, siteLabels } from './site-labels.ts'

const home = '/usr/share/tomcat10'

/** Writes an application that shows `$VERSION`, and has the listener class `$LISTENER` if that is set. */
const startScript = (java: string): string => `#!/bin/sh
cp -r ${home}/skel /tmp/base && cd /tmp/base && mkdir -p logs temp webapps/ROOT/WEB-INF
echo $VERSION >webapps/ROOT/index.html
listener=\${LISTENER:+"<listener><listener-class>$LISTENER</listener-class></listener>"}
echo "<web-app metadata-complete='true'><absolute-ordering/>$listener</web-app>" >webapps/ROOT/WEB-INF/web.xml
exec ${java}/bin/java -XX:TieredStopAtLevel=1 -Dcatalina.home=${home} -Dcatalina.base=/tmp/base \\
  -cp ${home}/bin/bootstrap.jar:${home}/bin/tomcat-juli.jar org.apache.catalina.startup.Bootstrap start
`

async function importTomcat(fixture: EngineFixture): Promise<void> {
  assert.ok(existsSync(`${home}/skel`), 'tomcat10-user is not installed')
  const java = realpathSync('/usr/bin/java').replace('/bin/java', '')
  await importImage(fixture, 'tomcat', {
    binaries: globSync(
      `${java}/{bin/java,lib/lib{java,jimage,jli,net,nio,zip,management*,extnet}.so,lib/server/libjvm.so}`,
    ),
    paths: [home, ...globSync(`${java}/{conf,lib/{modules,jvm.cfg,tzdb.dat,server/classes.jsa}}`)],
    files: { '/start': startScript(java) },
    changes: ['CMD ["/start"]'],
  })
}

const fileOf = (labels: object, environment: object): string =>
  JSON.stringify({ services: { web: { image: 'tomcat', environment, deploy: { labels } } } })

describe('releases of a Tomcat site', { skip: enginesUnavailable() }, () => {
  const scope = new AsyncDisposableStack()
  let fixture: EngineFixture

  before(async () => {
    fixture = scope.use(await EngineFixture.ofEngines(['current', 'system', 'current']))
    await importTomcat(fixture)
  })
  after(() => scope.disposeAsync())

  for (const [name, labels] of Object.entries(siteLabels)) {
    test(`with ${name}, a good release passes, and a release that answers 404 fails no request`, async (t) => {
      await using site = await ReleasedSite.start(fixture, fileOf(labels, { VERSION: 'v1' }), 'v1')

      const good = await site.release(fileOf(labels, { VERSION: 'v2' }))
      assert.deepEqual([good.code, good.answers], [0, ['v1', 'v2']], good.output)

      const broken = fileOf(labels, { VERSION: 'v3', LISTENER: 'shop.Missing' })
      t.diagnostic(await assertRefused(site, broken, { status: 404, working: 'v2' }))
    })
  }
})
