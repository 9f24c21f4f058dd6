// Images of a small shop, made from this machine's Django, gunicorn and PostgreSQL.
import assert from 'node:assert/strict'
import { existsSync, globSync, realpathSync } from 'node:fs'
import { mkdir, writeFile } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { exampleImages } from '#test/e2e/stacks/example-images.ts'
import { releasedHost } from '#test/e2e/stacks/released-site.ts'
import type { EngineFixture, Machine } from '#test/support/docker/engine-fixture.ts'
import { importImage } from '#test/support/docker/program-image.ts'

/** Imports `django` and `postgres`, by default into all engines. */
export async function importBaseImages(
  fixture: EngineFixture,
  machines: Readonly<Record<'django' | 'postgres', readonly Machine[]>> = {
    django: fixture.machines,
    postgres: fixture.machines,
  },
): Promise<void> {
  const library = `/usr/lib/${basename(realpathSync('/usr/bin/python3'))}`
  const packages = '/usr/lib/python3/dist-packages'
  for (const name of ['django', 'gunicorn', 'psycopg2']) {
    assert.ok(existsSync(join(packages, name)), `python3-${name} is not installed`)
  }

  await importImage(
    fixture,
    'postgres',
    exampleImages()['postgres:17'] ?? assert.fail(),
    machines.postgres,
  )
  await importImage(
    fixture,
    'django',
    {
      programs: ['/usr/bin/python3', '/usr/bin/gunicorn'],
      binaries: globSync([`${library}/lib-dynload/*.so`, `${packages}/psycopg2/*.so`]),
      paths: globSync([
        `${library}/!(config-*|test)`,
        `${packages}/django/!(contrib)`,
        `${packages}/{asgiref,gunicorn*,packaging,pkg_resources,psycopg2,pytz,sqlparse}`,
        '/usr/share/zoneinfo/{UTC,*.tab,tzdata.zi}',
      ]),
    },
    machines.django,
  )
}

/** Returns the source of a migration that runs one statement. */
export const migration = (sql: string, after?: string): string => `
from django.db import migrations
class Migration(migrations.Migration):
    dependencies = [${after ? `('shop', '${after}')` : ''}]
    operations = [migrations.RunSQL("${sql}")]
`

/** A probe without the edge's fields would get 400 or 301 from these settings, and never reach the view. */
const settings = `
SECRET_KEY = 'test'
ALLOWED_HOSTS = ['${releasedHost}']
SECURE_SSL_REDIRECT = True
SECURE_PROXY_SSL_HEADER = ('HTTP_X_FORWARDED_PROTO', 'https')
MIDDLEWARE = ['django.middleware.security.SecurityMiddleware', 'django.middleware.common.CommonMiddleware']
INSTALLED_APPS = ['shop']
ROOT_URLCONF = 'shop.urls'
TIME_ZONE = 'UTC'
DATABASES = {'default': {
    'ENGINE': 'django.db.backends.postgresql', 'HOST': 'db', 'NAME': 'postgres', 'USER': 'postgres',
    'PASSWORD': open('/run/secrets/password').read(), 'CONN_MAX_AGE': 60,
}}
`

/** Returns the shop's files, by path. */
export const shopSources = (tag: string): Record<string, string> => ({
  Dockerfile: `FROM django
ENV DJANGO_SETTINGS_MODULE=shop.settings
WORKDIR /app
CMD ["gunicorn", "shop.wsgi"]
COPY . .
`,
  'gunicorn.conf.py': "bind = '0.0.0.0:8000'\n",
  'shop/__init__.py': '',
  'shop/settings.py': settings,
  'shop/wsgi.py': `
from django.core.wsgi import get_wsgi_application
application = get_wsgi_application()
`,
  'shop/urls.py': `
from django.db import connection
from django.http import HttpResponse
from django.urls import path
table = 'products'
def home(request):
    connection.cursor().execute('select count(*) from ' + table)
    return HttpResponse('${tag}')
urlpatterns = [path('', home)]
`,
  'shop/migrations/__init__.py': '',
  'shop/migrations/0001_products.py': migration('create table products (name text)'),
})

/**
 * Builds `shop:TAG`, by default on all engines. Its page reads the database, and answers with the tag.
 *
 * @param additions - By path, the text to append to a source file.
 */
export async function buildShop(
  fixture: EngineFixture,
  tag: string,
  additions: Readonly<Record<string, string>> = {},
): Promise<void> {
  const dir = join(fixture.dir, `shop-${tag}`)
  for (const [path, text] of [...Object.entries(shopSources(tag)), ...Object.entries(additions)]) {
    await mkdir(dirname(join(dir, path)), { recursive: true })
    await writeFile(join(dir, path), text, { flag: 'a' })
  }
  await Promise.all(
    fixture.machines.flatMap(
      ({ engine }) => engine?.docker('build', '-t', `shop:${tag}`, dir) ?? [],
    ),
  )
}
