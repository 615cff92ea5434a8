// Builds dist/, which the binary embeds. With --check, only compares it with the sources.

import { mkdir, readFile, writeFile } from "node:fs/promises";
import { build } from "esbuild";

const options = { bundle: true, write: false, format: "esm", target: "es2022" };
const licence = async (name) => `${name}\n\n${await readFile(`node_modules/${name}/LICENSE`, "utf8")}`;
const banner = { js: `/*!\n${await licence("preact")}\n${await licence("uplot")}*/` };
const app = await build({ ...options, entryPoints: ["src/app.tsx"], outdir: "dist", minify: true, banner });
const api = await build({ ...options, entryPoints: ["src/openapi.ts"] });
const { document } = await import(`data:text/javascript,${encodeURIComponent(api.outputFiles[0].text)}`);

const files = {
  "app.js": app.outputFiles.find((file) => file.path.endsWith(".js")).text,
  "app.css": app.outputFiles.find((file) => file.path.endsWith(".css")).text,
  "index.html": await readFile("src/index.html", "utf8"),
  "icon.svg": await readFile("src/icon.svg", "utf8"),
  "openapi.json": `${JSON.stringify(document())}\n`,
};

await mkdir("dist", { recursive: true });
for (const [name, text] of Object.entries(files)) {
  const path = `dist/${name}`;
  if (!process.argv.includes("--check")) {
    await writeFile(path, text);
  } else if (text !== (await readFile(path, "utf8").catch(() => ""))) {
    console.error(`${path} is out of date: run \`cargo xtask console build\``);
    process.exitCode = 1;
  }
}
