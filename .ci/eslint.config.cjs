// eslint depends on both packages, so they need no installation of their own.
const requireFromEslint = require('node:module').createRequire(require.main.filename);
const js = requireFromEslint('@eslint/js');
const globals = requireFromEslint('globals');

module.exports = [js.configs.recommended, { languageOptions: { globals: globals.browser } }];
