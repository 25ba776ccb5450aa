# shellcheck shell=bash
# The linters and type checkers. All of them run, even if one fails, and none writes into the tree.
# Sourced by ./ci.
#
# All Rust code is checked, and every file in another language that .ci/unchecked-files does not list. Type checkers leave
# tests out. A language whose linter cannot be installed is named; with CI=true that fails the run.
: "${cache:?}"

python_linters=(ruff==0.17.9 mypy==2.5.0)
javascript_linters=(eslint@10.17.0 @eslint/js@10.0.1 globals@17.16.0 typescript@7.1.2 @types/node@26.6.13)

lint() {
    local failures=() unchecked=() all language files
    setup --debug
    cargo fmt --all --check || failures+=(rustfmt)
    clippy || failures+=(clippy)
    all=$(source_files | grep -vxFf .ci/unchecked-files | with_languages)
    for language in shell lua python javascript go; do
        mapfile -t files < <(sed -n "s/^$language //p" <<<"$all")
        [ ${#files[@]} -gt 0 ] || continue
        if install_linters "$language"; then
            "lint_$language" "${files[@]}" || failures+=("$language")
        else
            unchecked+=("$language")
        fi
    done
    [ ${#unchecked[@]} -eq 0 ] || say "NOT CHECKED, for lack of a linter: ${unchecked[*]}"
    [ "${CI:-}" != true ] || failures+=("${unchecked[@]}")
    [ ${#failures[@]} -eq 0 ] || die "FAILED: lint: ${failures[*]}"
}

clippy() { cargo clippy --locked --workspace --all-targets -- -D warnings; }

source_files() {
    if [ -e .git ] && command -v git >/dev/null; then
        git -c core.quotePath=false ls-files --cached --others --exclude-standard
    else
        find . \( -name .git -o -name target -o -name 'troop-data*' -o -path ./docs/book \) -prune -o -type f -printf '%P\n'
    fi
}

# Prints "LANGUAGE PATH" for the paths on standard input.
with_languages() {
    local file language
    while read -r file; do
        [ -f "$file" ] || continue
        case $file in
            *.sh | *.bash) language=shell ;;
            *.lua) language=lua ;;
            *.py) language=python ;;
            *.js | *.mjs | *.cjs) language=javascript ;;
            *.go) language=go ;;
            *.rs | *.md) continue ;;
            *) language=$(interpreter_of "$file") ;;
        esac
        printf '%s %s\n' "$language" "$file"
    done
}

interpreter_of() { # FILE
    sed -n -E '1 { s/^#!.*\b(ba|da)?sh\b.*/shell/p; s/^#!.*python.*/python/p; s/^#!.*\bnode\b.*/javascript/p; q }' "$1"
}

install_linters() { # LANGUAGE
    local tools=$cache/$1-linters
    case $1 in
        shell) need_command shellcheck shellcheck ;;
        lua) need_command luacheck lua-check ;;
        go) need_command go golang-go ;;
        python)
            [ "$(cat "$tools/versions" 2>/dev/null)" != "${python_linters[*]}" ] || return 0
            install_venv "$tools" "${python_linters[@]}" && echo "${python_linters[*]}" >"$tools/versions"
            ;;
        javascript)
            need_command npm nodejs npm || return
            [ "$(cat "$tools/versions" 2>/dev/null)" != "${javascript_linters[*]}" ] || return 0
            npm install --prefix "$tools" --silent --no-audit --no-fund "${javascript_linters[@]}" >&2 &&
                echo "${javascript_linters[*]}" >"$tools/versions"
            ;;
    esac
}

without_tests() { # FILE...
    printf '%s\n' "$@" | grep -vE '(^|/)tests?/' || true
}

lint_shell() {
    shellcheck "$@"
}

lint_lua() {
    luacheck --quiet --std ngx_lua --globals kong -- "$@"
}

lint_python() {
    local venv=$cache/python-linters sources status=0
    "$venv/bin/ruff" check --no-cache "$@" || status=1
    mapfile -t sources < <(without_tests "$@")
    [ ${#sources[@]} -eq 0 ] || "$venv/bin/mypy" --strict --cache-dir /dev/null "${sources[@]}" || status=1
    return "$status"
}

lint_javascript() {
    local tools=$cache/javascript-linters sources status=0
    # Beside the modules that it imports.
    cat >"$tools/eslint.config.mjs" <<'JS'
import js from "@eslint/js";
import globals from "globals";
export default [js.configs.recommended, { languageOptions: { globals: { ...globals.browser, ...globals.node } } }];
JS
    "$tools/node_modules/.bin/eslint" --config "$tools/eslint.config.mjs" --max-warnings 0 "$@" || status=1
    mapfile -t sources < <(without_tests "$@")
    [ ${#sources[@]} -eq 0 ] || "$tools/node_modules/.bin/tsc" --allowJs --checkJs --noEmit --strict --target es2022 \
        --module nodenext --typeRoots "$tools/node_modules/@types" --types node "${sources[@]}" || status=1
    return "$status"
}

# go vet also checks the types. It works on packages, that is on directories.
lint_go() {
    local directory unformatted status=0
    unformatted=$(gofmt -l "$@") || status=1
    [ -z "$unformatted" ] || { say "gofmt would change: $unformatted"; status=1; }
    while read -r directory; do
        (cd "$directory" && go vet ./*.go) || status=1
    done < <(dirname "$@" | sort -u)
    return "$status"
}
