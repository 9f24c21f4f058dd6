// Makes VitePress render the documents as GitHub does, so that they need no syntax of its own.
import { existsSync } from 'node:fs'
import { dirname, extname, join } from 'node:path'
import inputs from './inputs.json'

const pageOf = (path) => path.replace('README.md', 'index.md')

/** Returns GitHub's anchor of a heading. */
const slugify = (heading) =>
  heading
    .toLowerCase()
    .replace(/[^\w -]/g, '')
    .replaceAll(' ', '-')

/** Points a link at its place on the site. A link to source code, which the site lacks, becomes plain text. */
function adaptLink(open, close, folder) {
  const href = open.attrGet('href')
  if (/^(?:\w+:|#)/.test(href)) return

  const [path] = href.split('#')
  if (extname(path) === '' || !existsSync(join(folder, path))) {
    for (const token of [open, close]) token.type = 'text'
  } else if (extname(path) === '.md') {
    open.attrSet('href', pageOf(href))
  } else {
    // With a target, VitePress does not take the file for a page.
    open.attrSet('target', '_self')
  }
}

function adaptLinks({ tokens, env }) {
  const inline = tokens.flatMap(({ children }) => children ?? [])
  const closes = inline.filter(({ type }) => type === 'link_close')
  const opens = inline.filter(({ type }) => type === 'link_open')
  opens.forEach((open, index) => adaptLink(open, closes[index], dirname(env.path)))
}

function configureMarkdown(markdown) {
  markdown.core.ruler.push('links', adaptLinks)

  // Vue would evaluate Go templates such as {{.Name}}.
  const { rules } = markdown.renderer
  for (const name of ['text', 'code_inline']) {
    const render = rules[name]
    rules[name] = (...args) => render(...args).replaceAll('{{', '&#123;&#123;')
  }

  const { fence } = rules
  rules.fence = (tokens, index, ...rest) => {
    const { info, content } = tokens[index]
    if (info !== 'mermaid') return fence(tokens, index, ...rest)
    return `<MermaidDiagram source="${markdown.utils.escapeHtml(content)}" />`
  }
  // The theme has no style for indented code.
  rules.code_block = fence
}

// oxlint-disable-next-line import/no-default-export -- VitePress reads the default export.
export default {
  title: 'meshd',
  description: 'Turns a Compose file into an HTTPS site, on one machine or a few dozen',
  base: inputs.base,
  srcDir: 'pages',
  rewrites: pageOf,
  // Without an icon, browsers ask for /favicon.ico.
  head: [['link', { rel: 'icon', href: 'data:,' }]],
  markdown: {
    anchor: { slugify },
    attrs: { disable: true },
    linkify: false,
    config: configureMarkdown,
  },
  themeConfig: {
    nav: [
      { text: 'Documentation', link: '/docs/' },
      { text: inputs.version, link: '/docs/changelog' },
    ],
    sidebar: inputs.sidebar,
    outline: [2, 3],
    search: { provider: 'local' },
  },
}
