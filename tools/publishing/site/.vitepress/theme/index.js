// VitePress's default theme, with Mermaid's diagrams.
import mermaidUrl from '@mermaid-js/tiny/dist/mermaid.tiny.js?url'
import { useData } from 'vitepress'
import DefaultTheme from 'vitepress/theme'
import { h, onMounted, ref, watch } from 'vue'

let loading
let diagramCount = 0

/** Loads Mermaid, which is large, once a page has a diagram. */
function loadMermaid() {
  loading ??= new Promise((onload, onerror) => {
    const script = document.createElement('script')
    document.head.append(Object.assign(script, { src: mermaidUrl, onload, onerror }))
  })
  return loading.then(() => globalThis.mermaid)
}

const MermaidDiagram = {
  props: ['source'],
  setup(props) {
    const { isDark } = useData()
    const image = ref('')
    async function draw() {
      const mermaid = await loadMermaid()
      mermaid.initialize({ startOnLoad: false, theme: isDark.value ? 'dark' : 'default' })
      image.value = (await mermaid.render(`diagram-${diagramCount++}`, props.source)).svg
    }

    onMounted(draw)
    watch(isDark, draw)
    return () => h('div', { class: 'diagram', innerHTML: image.value })
  },
}

// oxlint-disable-next-line import/no-default-export -- VitePress reads the default export.
export default {
  extends: DefaultTheme,
  enhanceApp: ({ app }) => void app.component('MermaidDiagram', MermaidDiagram),
}
